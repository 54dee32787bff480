"""The API server's own controllers: system objects, default roles, CRDs and APIServices."""
