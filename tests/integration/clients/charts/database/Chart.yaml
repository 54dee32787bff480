apiVersion: v2
name: database
description: SQLite behind a little HTTP, installed as databases are
version: 0.1.0
appVersion: "3"
