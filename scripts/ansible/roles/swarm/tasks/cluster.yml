- name: Read the state of the node
  ansible.builtin.include_tasks: info.yml

- name: Choose the manager that knows the cluster
  ansible.builtin.set_fact:
    swarm_seed: >-
      {{ (groups.managers | map('extract', hostvars)
      | selectattr('swarm_node.ControlAvailable', 'defined') | selectattr('swarm_node.ControlAvailable')
      | map(attribute='inventory_hostname') | list + groups.managers) | first }}

- name: Refuse a locked manager
  ansible.builtin.fail:
    msg: "this manager is locked: run `swarm unlock` there"
  when: swarm_node.LocalNodeState | default('') == 'locked'

- name: Create the cluster
  ansible.builtin.command: swarm init --quiet --advertise-addr {{ swarm_address }}
  when: inventory_hostname == swarm_seed and swarm_node.LocalNodeState | default('inactive') == 'inactive'

- name: Join the cluster
  ansible.builtin.include_tasks: join.yml
  when:
    - not ansible_check_mode
    - inventory_hostname != swarm_seed
    - swarm_node.LocalNodeState == 'inactive'

- name: Set the labels of the node
  ansible.builtin.include_tasks: labels.yml
  when: swarm_labels | length > 0 and not (ansible_check_mode and swarm_node.LocalNodeState | default('') != 'active')
