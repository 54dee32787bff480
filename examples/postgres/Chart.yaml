apiVersion: v2
name: postgres
description: One PostgreSQL server with a PVC, for the example in docs/testing.md.
version: 0.1.0
