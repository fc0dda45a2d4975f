# It compares times instead of remembering what changed, so a run that was interrupted is finished by the next.
- name: Find files that changed after the service started
  ansible.builtin.shell: >-
    find /usr/bin/lakeport /etc/lakeport/lakeport.env /etc/systemd/system/lakeport.service.d/drives.conf
    -newerct "$(systemctl show lakeport --property=ExecMainStartTimestamp --timestamp=us --value)"
  register: lakeport_newer
  changed_when: false

- name: Restart the node
  when: lakeport_newer.stdout != ""
  block:
    - name: Wait until the cluster can do without this node
      ansible.builtin.uri:
        url: "{{ lakeport_scheme }}://localhost:{{ lakeport_port }}/_lakeport/health/cluster?maintenance=true"
        validate_certs: false
      register: lakeport_stoppable
      until: lakeport_stoppable.status == 200
      retries: 360
      delay: 5
      when: lakeport_nodes | length > 1
    - name: Restart the service, which returns when the node is ready
      ansible.builtin.systemd: {name: lakeport, state: restarted}
