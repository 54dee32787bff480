"""Pure building blocks for API objects that every service needs (Kubernetes' apimachinery)."""
