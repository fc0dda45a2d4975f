# Installs or upgrades a cluster: ansible-playbook --inventory inventory.yml site.yml
- name: Install Lakeport, and start the nodes that are not running
  hosts: lakeport
  become: true
  any_errors_fatal: true
  roles: [lakeport]

- name: Restart the nodes whose package or configuration changed, one at a time
  hosts: lakeport
  become: true
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Restart
      ansible.builtin.import_role: {name: lakeport, tasks_from: restart}
      tags: service
