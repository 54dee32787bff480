image: postgres
password: example
