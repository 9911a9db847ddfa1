# Installs another version of the package on one host after the other, without a drain: tasks keep running.
#   ansible-playbook -i inventory.ini scripts/ansible/upgrade.yml
- name: Find the order
  ansible.builtin.import_playbook: order.yml

- name: Upgrade one host after the other
  hosts: swarm_worker:swarm_manager:swarm_leader
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Check that all managers are there
      ansible.builtin.import_role: { name: swarm, tasks_from: ready }
    - name: Install the package
      ansible.builtin.import_role: { name: swarm, tasks_from: package }
    - name: Wait until the node is ready
      ansible.builtin.import_role: { name: swarm, tasks_from: ready }
