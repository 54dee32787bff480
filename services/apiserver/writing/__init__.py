"""Write requests: from the request body to one transaction."""
