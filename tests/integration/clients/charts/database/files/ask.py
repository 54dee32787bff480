"""Run each argument as a SQL statement once the database is up; print the last one's rows."""

import os
import sys
import time
import urllib.request
from urllib.error import HTTPError


def execute(statement: str) -> str:
    """Return the rows, as JSON."""
    headers = {"Authorization": os.environ["PASSWORD"]}
    request = urllib.request.Request(os.environ["DATABASE"], statement.encode(), headers)
    while True:
        try:
            with urllib.request.urlopen(request, timeout=5) as response:
                return str(response.read().decode())
        except HTTPError:
            raise
        except OSError:
            time.sleep(0.1)


if __name__ == "__main__":
    print([execute(statement) for statement in sys.argv[1:]][-1])
