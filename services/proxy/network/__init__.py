"""The kernel's routes: Service addresses to the proxy, and pod addresses to other machines."""
