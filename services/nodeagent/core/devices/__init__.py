"""The container configuration for DRA devices that drivers have prepared."""
