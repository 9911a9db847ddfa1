# Installs `swarm_version` on one host after the other, without a drain: tasks keep running.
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
    # Not this node: the upgrade may be what repairs it.
    - name: Wait until the other managers answer
      ansible.builtin.command: swarm node ls --format {% raw %}'{{.ID}} {{.ManagerStatus}}'{% endraw %}
      delegate_to: "{{ groups.managers | difference([inventory_hostname]) | first | default(inventory_hostname) }}"
      register: swarm_nodes
      until: >-
        swarm_nodes.rc == 0
        and swarm_nodes.stdout_lines | reject('match', swarm_node.NodeID) | select('search', 'Unreachable') | length == 0
      retries: 60
      delay: 2
      changed_when: false
      check_mode: false
    # Tasks keep running, but a daemon that does not return takes another member away. `doctor` exits with 1 for any fault.
    - name: Wait until the members on the other nodes are available
      ansible.builtin.command:
        argv:
          - swarm
          - doctor
          - --format
          - !unsafe '{{.Kind}} {{.Key}} {{.Problem}}{{range .Effects}}{{println}}{{.Kind}} {{.Key}} {{.Cause}} {{.Problem}}{{end}}'
      delegate_to: "{{ groups.managers | difference([inventory_hostname]) | first | default(inventory_hostname) }}"
      register: swarm_problems
      vars:
        swarm_is_blocked: >-
          {{ swarm_problems.rc != 0 and not swarm_problems.stdout
          or swarm_problems.stdout_lines | select('match', 'disruption_budget [^ ]+/budget ')
          | reject('search', 'node/' ~ swarm_node.NodeID) | length > 0 }}
      until: not swarm_is_blocked | bool
      failed_when: swarm_is_blocked | bool
      retries: "{{ swarm_budget_seconds | int // 5 }}"
      delay: 5
      when: not swarm_force | bool
      changed_when: false
      check_mode: false
    - name: Install the package
      ansible.builtin.import_role: { name: swarm, tasks_from: package }
      vars: { swarm_is_upgrade: true }
    - name: Wait until the node is ready
      ansible.builtin.import_role: { name: swarm, tasks_from: ready }
