"""Local clusters: plans the processes, creates certificates, supervises and tears down."""
