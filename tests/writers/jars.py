"""Fetches the jars of Spark's Delta and Iceberg writers, with `--unity` also Unity's connector, and prints their paths.

The tests themselves run without a network.
"""

import os
import subprocess
import sys
from pathlib import Path

from harness import spark_packages


def fetch(folder: Path, has_unity: bool) -> list[Path]:
    """Lets Spark resolve the packages, as it does for a user's `--packages`, unless the folder already has them."""
    packages = ",".join(spark_packages.unity() if has_unity else [*spark_packages.iceberg(), *spark_packages.delta_on_s3()])
    stamp, script = folder / "packages", folder / "empty.py"
    if not stamp.exists() or stamp.read_text() != packages:
        folder.mkdir(parents=True, exist_ok=True)
        for jar in folder.glob("jars/*.jar"):
            jar.unlink()
        script.touch()
        submit = Path(os.environ["SPARK_HOME"]) / "bin/spark-submit"
        subprocess.run([submit, "--packages", packages, "--conf", f"spark.jars.ivy={folder}", script], stdout=sys.stderr, check=True,
                       env=os.environ | {"PYSPARK_PYTHON": sys.executable})
        stamp.write_text(packages)
    return sorted(folder.glob("jars/*.jar"))


if __name__ == "__main__":
    print(",".join(map(str, fetch(Path(sys.argv[1]), "--unity" in sys.argv[2:]))))
