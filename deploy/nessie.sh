#!/usr/bin/env bash
# Installs Nessie's server from Maven Central as $1/nessie/nessie.jar.
set -euo pipefail
to=$1/nessie
# The runnable jar of 0.110 could not be fetched.
version=0.99.0
jar=nessie-quarkus-$version-runner.jar

if [ ! -f "$to/$jar" ]; then
  echo "installing Nessie $version into $to"
  # An interrupted copy must not pass for the jar.
  rm -rf "$to.new"
  mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$to.new" -Dartifact="org.projectnessie.nessie:nessie-quarkus:$version:jar:runner"
  ln -s "$jar" "$to.new/nessie.jar"
  rm -rf "$to" && mv "$to.new" "$to"
fi
