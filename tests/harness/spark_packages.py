"""The Maven packages for the PySpark that is first on Python's path, which is 3.5 or 4.1."""

from importlib.metadata import version


def is_spark4() -> bool:
    return version("pyspark").startswith("4.")


def connector() -> str:
    return "io.delta:delta-sharing-spark_" + ("4.1_2.13:4.4.0" if is_spark4() else "2.12:3.3.2")


def iceberg() -> list[str]:
    runtime = "4.1_2.13" if is_spark4() else "3.5_2.12"
    return [f"org.apache.iceberg:iceberg-spark-runtime-{runtime}:1.12.0", "org.apache.iceberg:iceberg-aws-bundle:1.12.0"]


def delta_on_s3() -> list[str]:
    """The packages with which Spark 4.1 writes Delta tables over S3."""
    return ["io.delta:delta-spark_4.1_2.13:4.4.1", "org.apache.hadoop:hadoop-aws:3.4.2"]


def unity() -> list[str]:
    """The packages of `table config --spark --unity`. The connector has the version of the Unity client that Delta depends on."""
    return ["io.unitycatalog:unitycatalog-spark_4.1_2.13:0.6.0", *delta_on_s3(), *iceberg()]
