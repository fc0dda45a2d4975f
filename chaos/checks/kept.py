"""What was acknowledged can be read when all is well. Whose bytes they are is for the other checks."""


def check(history):
    for read in history:
        if read.get("proof") and read["result"] != "ok":
            yield f"{read['key']} can't be read from {read['node']} although all is well", [read]
