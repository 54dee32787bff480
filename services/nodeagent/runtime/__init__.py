"""Container runtimes behind one protocol: process, Docker, CRI and a fake."""
