FROM python:3.14-slim
ARG PROGRAM=naive
COPY lease.py /app/
COPY $PROGRAM.py /app/main.py
CMD ["python3", "/app/main.py"]
