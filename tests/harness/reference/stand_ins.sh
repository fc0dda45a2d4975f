# Stand-ins for the commands that need a package mirror, SSH or systemd, or that would change the machine.

# Puts a file of this machine where a package has it, and where users other than root can read it.
place() { mkdir -p "$(dirname "$2")" && touch "$2" && mount --bind "$1" "$2"; }

apt() {
  local package
  for package in "${@:3}"; do
    case $package in
      ./lakeport_*)
        place "$BINARY" /usr/local/bin/lakeport
        # A build may link RocksDB from there. This is the host's own copy of the folder.
        [ ! -d /root/.cache ] || chmod o+x /root/.cache
        install -D -t /usr/share/lakeport/monitoring "$REPOSITORY/deploy/monitoring/alerts.yml"
        install -D -m 644 -t /usr/share/lakeport/systemd "$REPOSITORY"/deploy/systemd/90-*.conf
        mkdir -p /etc/lakeport && sh "$REPOSITORY/deploy/package/postinst" configure ;;
      haproxy | prometheus)
        getent passwd "$package" || useradd --system "$package"
        mkdir -p "/etc/$package" && install -d -o "$package" "/var/lib/$package"
        [ "$package" = haproxy ] || place "$(command -v prometheus)" /usr/bin/prometheus ;;
      *) command -v "$package" ;;
    esac
  done
}

# scp FILE... HOST:
scp() {
  local host=${*: -1}
  cp -p "${@:1:$#-1}" "../${host%:}/"
}

# sysctl --load FILE. Only the settings of the host's network namespace are applied: the others belong to the whole machine.
sysctl() {
  local name value
  while read -r name _ value; do
    # A namespace may use only the algorithms that the machine allows.
    [ "$value" != bbr ] || grep -qw bbr /proc/sys/net/ipv4/tcp_allowed_congestion_control || continue
    echo "$value" >"/proc/sys/${name//.//}"
  done < <(grep '^net\.ipv4\.' "$2")
}

# daemon NAME COMMAND...
daemon() {
  setsid "${@:2}" >>"$1.log" 2>&1 </dev/null &
  echo $! >"/run/$1.pid"
}

# systemctl VERB [OPTION...] UNIT...
systemctl() {
  local word
  for word in "${@:2}"; do
    [[ $word = -* ]] || control_unit "$1" "$word"
  done
}

control_unit() {
  local unit=$2 user=${2%-mirror@*} variables start
  local as_user=(setpriv --reuid "$user" --regid "$user" --clear-groups env --ignore-environment --chdir /)
  if [ -f "/run/$unit.pid" ]; then
    kill "-$([ "$1" = disable ] && echo TERM || echo KILL)" "$(cat "/run/$unit.pid")" && tail --pid "$(cat "/run/$unit.pid")" -s 0.05 -f /dev/null && rm "/run/$unit.pid"
  fi
  [[ $1 != kill && $1 != disable ]] || return 0
  case $unit in
    lakeport)
      mapfile -t variables </etc/lakeport/lakeport.env
      start=$(sed -n 's/^ExecStart=//p' "$REPOSITORY/deploy/systemd/lakeport.service")
      # The nodes share this machine's memory.
      daemon lakeport "${as_user[@]}" LAKEPORT_MEMORY=4GiB "${variables[@]}" sh -c "exec $start" ;;
    lakeport-mirror@*)
      mapfile -t variables < <(sed -n 's/^Environment=//p' "$REPOSITORY/deploy/systemd/lakeport-mirror@.service"; cat "/etc/lakeport/mirror-${unit#*@}.env")
      start=$(sed -n 's/^ExecStart=//p' "$REPOSITORY/deploy/systemd/lakeport-mirror@.service")
      daemon "$unit" "${as_user[@]}" "${variables[@]}" sh -c "exec $start" ;;
    haproxy) haproxy -D -p /run/haproxy.pid -f /etc/haproxy/haproxy.cfg >>haproxy.log 2>&1 || { cat haproxy.log; return 1; } ;;
    prometheus)
      daemon prometheus "${as_user[@]}" /usr/bin/prometheus --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path /var/lib/prometheus ;;
  esac
}
