# Groups the hosts, so that managers come after workers, and the leader last.
- name: Find the managers and the leader
  hosts: managers:workers
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Read the state of the node
      ansible.builtin.import_role: { name: swarm, tasks_from: info }

    - name: Refuse a host outside of the cluster
      ansible.builtin.fail:
        msg: "this host is not in a cluster: run site.yml first"
      when: swarm_node.LocalNodeState | default('') != 'active'

    - name: Group the hosts by their part in the cluster
      ansible.builtin.group_by:
        key: >-
          swarm_{{ 'worker' if not swarm_node.ControlAvailable
          else 'leader' if swarm_node.Leader == swarm_node.NodeID else 'manager' }}
      changed_when: false
