"""A Trino server with its Iceberg connector, of a release or put together from the modules on Maven Central.

The project publishes whole servers elsewhere, and single modules there. Maven finds what each needs, and they are laid out as
in a release: `lib` for the server, `plugin/iceberg` for the connector. Needs Maven and Java 25 (JAVA_HOME, or --java).
"""

import json
import os
import shutil
import subprocess
import sys
import time
import urllib.request
import zipfile
from pathlib import Path

from spark_reads import free_port

VERSION = "483"
CACHE = Path.home() / ".cache" / "lakeport-trino"
STARTS_WITHIN_S = 300
MODULES = {"lib": "trino-main", "plugin/iceberg": "trino-iceberg"}
POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>it</groupId><artifactId>it</artifactId><version>1</version>
  <dependencyManagement><dependencies><dependency>
    <groupId>io.trino</groupId><artifactId>trino-root</artifactId><version>{version}</version><type>pom</type><scope>import</scope>
  </dependency></dependencies></dependencyManagement>
  <dependencies><dependency><groupId>io.trino</groupId><artifactId>{module}</artifactId></dependency></dependencies>
</project>
"""
# What starts a release is in no module.
START = f"""public class Start {{
    public static void main(String[] args) {{
        new io.trino.server.Server().start("{VERSION}");
    }}
}}
"""
# A server for one, on a machine that does other things too.
JVM = ["-Xmx2g", "-XX:+UseG1GC", "-XX:+ExitOnOutOfMemoryError", "--enable-native-access=ALL-UNNAMED",
       "--add-modules=jdk.incubator.vector", "-Dnode.environment=test", "-Dnode.internal-address=127.0.0.1",
       "-Dnode.bind-ip=127.0.0.1", "-Dconfig=etc/config.properties"]


def put_together(java):
    """The folder of the server, which is made once."""
    folder = CACHE / VERSION
    if folder.exists():
        return folder
    print(f"fetching Trino {VERSION} from Maven Central (500 MB)", flush=True)
    making = folder.with_suffix(".new")
    shutil.rmtree(making, ignore_errors=True)
    for place, module in MODULES.items():
        (making / place).mkdir(parents=True)
        pom = making / "pom.xml"
        pom.write_text(POM.format(version=VERSION, module=module))
        command = ["mvn", "--batch-mode", "--file", pom, "dependency:copy-dependencies", "-DincludeScope=runtime",
                   f"-DoutputDirectory={making / place}"]
        done = subprocess.run(command, env=os.environ | {"JAVA_HOME": java}, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"Maven can't fetch {module}:\n{done.stdout[-4000:]}")
    with zipfile.ZipFile(making / "plugin" / "iceberg" / "services.jar", "w") as services:
        services.writestr("META-INF/services/io.trino.spi.Plugin", "io.trino.plugin.iceberg.IcebergPlugin\n")
    making.rename(folder)
    return folder


class Trino:
    """A running server, with one catalog for each of some files of properties."""

    def __init__(self, home, java, folder, catalogs):
        self.port, self.home = free_port(), Path(home, "trino")
        etc = self.home / "etc"
        (etc / "catalog").mkdir(parents=True)
        uri = f"http://127.0.0.1:{self.port}"
        etc.joinpath("config.properties").write_text(
            f"coordinator=true\nnode-scheduler.include-coordinator=true\nhttp-server.http.port={self.port}\ndiscovery.uri={uri}\n"
            f"plugin.dir={folder}/plugin\n")
        for name, properties in catalogs.items():
            etc.joinpath("catalog", f"{name}.properties").write_text(properties)
        start = self.home / "Start.java"
        start.write_text(START)
        with open(self.home / "server.log", "wb") as log:
            command = [f"{java}/bin/java", *JVM, f"-Dnode.data-dir={self.home}", "-cp", f"{folder}/lib/*", start]
            self.process = subprocess.Popen(command, cwd=self.home, stdout=log, stderr=log)
        deadline = time.monotonic() + STARTS_WITHIN_S
        while not self.is_ready(uri):
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.stop()
                sys.exit(f"Trino does not start:\n{(self.home / 'server.log').read_text()[-4000:]}")
            time.sleep(0.2)

    def is_ready(self, uri):
        try:
            return not json.load(urllib.request.urlopen(f"{uri}/v1/info", timeout=5))["starting"]
        except OSError:
            return False

    def stop(self):
        self.process.terminate()
        self.process.wait(60)
