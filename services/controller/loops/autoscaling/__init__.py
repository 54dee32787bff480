"""The HPA and VPA controllers."""
