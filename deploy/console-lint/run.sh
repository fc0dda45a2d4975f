#!/usr/bin/env bash
# Lints the console's scripts with Biome, and checks their JSDoc types with TypeScript. $1 is another folder of scripts.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
tools=${CONSOLE_LINT_TOOLS:-$HOME/.cache/lakeport-console-lint}
packages=(@biomejs/biome@2.6.13 typescript@7.1.2)
if [ "$(cat "$tools/.packages" 2>/dev/null)" != "${packages[*]}" ]; then
  command -v npm >/dev/null || "$here/../setup.sh" nodejs npm
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$tools" "${packages[@]}"
  echo "${packages[*]}" >"$tools/.packages"
fi

cd "${1:-$here/../../crates/apis/console/assets}"
mapfile -t scripts < <(find . -name '*.js' -printf '%P\n' | grep -vxFf "$here/excluded.txt")
echo "console: checking ${#scripts[@]} scripts"
[ ${#scripts[@]} -gt 0 ] || exit 0

# TypeScript checks whatever a script imports, so the excluded scripts are marked in a copy.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cp -r . "$copy"
cd "$copy"
while read -r script; do
  [ ! -f "$script" ] || sed -i '1i // @ts-nocheck' "$script"
done <"$here/excluded.txt"
"$tools/node_modules/.bin/biome" lint --error-on-warnings "${scripts[@]}"
"$tools/node_modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2024 --module preserve "${scripts[@]}"
