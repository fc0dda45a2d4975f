"""Reads tables with the Python sharing client, one JSON request for each line of input.

It is a process of its own because the client's libraries load the trusted certificates once, when they are imported.
"""

import json
import sys

import delta_sharing


def main() -> None:
    # The client prints too.
    results, sys.stdout = sys.stdout, sys.stderr
    for line in sys.stdin:
        function, url, options = json.loads(line)
        try:
            result = getattr(delta_sharing, function)(url, **options).to_json(orient="records", date_format="iso")
        except Exception as error:  # whatever the client makes of a refusal
            result = json.dumps(f"{type(error).__name__}: {error}")
        print(result, file=results, flush=True)


if __name__ == "__main__":
    main()
