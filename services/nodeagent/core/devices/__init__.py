"""What containers get from the DRA devices that drivers have prepared."""
