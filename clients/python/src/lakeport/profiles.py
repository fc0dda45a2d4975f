"""Profile files, with which Delta Sharing clients sign in."""

import json
import os
import tempfile
from pathlib import Path

from lakeport import models
from lakeport._model import to_json


def save_profile(token: models.RecipientToken | models.TokenIssued, file: str | os.PathLike[str]) -> None:
    """Writes the profile of a new token to a file that only its owner can read. An existing file is replaced atomically."""
    if token.profile is None:
        raise ValueError("this token has an activation link instead of a profile: send its activation_url to the recipient")
    target = Path(file)
    descriptor, temporary = tempfile.mkstemp(dir=target.parent, prefix=f".{target.name}.")
    try:
        with open(descriptor, "w", encoding="utf-8") as output:
            output.write(json.dumps(to_json(token.profile), indent=2) + "\n")
            output.flush()
            os.fsync(descriptor)
        os.replace(temporary, target)
    except BaseException:
        os.unlink(temporary)
        raise
