"""Pure logic for the devices of DRA drivers and device plugins: choice, CDI edits and health."""
