- name: Check that all managers are there
  ansible.builtin.import_tasks: ready.yml

# A label keeps the availability until the end: after a run that was interrupted, the next one restores it.
- name: Read the availability of the node
  ansible.builtin.command:
    argv:
      - swarm
      - node
      - inspect
      - "{{ swarm_node.NodeID }}"
      - --format
      - !unsafe '{{with index .Spec.Labels "availability-before-reboot"}}{{.}}{{else}}{{.Spec.Availability}}{{end}}'
  delegate_to: "{{ swarm_asked }}"
  register: swarm_availability
  changed_when: false
  check_mode: false

# The member of a database on the previous host may still be starting.
- name: Drain the node when the disruption budgets allow it
  ansible.builtin.command: >-
    swarm node update --detach --availability drain {{ '--force' if swarm_force | bool else '' }}
    --label-add availability-before-reboot={{ swarm_availability.stdout }} {{ swarm_node.NodeID }}
  delegate_to: "{{ swarm_asked }}"
  register: swarm_drain
  until: "'disruption budget exceeded:' not in swarm_drain.stderr | default('')"
  retries: "{{ swarm_budget_seconds | int // 5 }}"
  delay: 5

- name: Reboot the drained node
  block:
    - name: Wait until the tasks of the node have stopped
      ansible.builtin.command: swarm node ps --format {% raw %}'{{.CurrentState}}'{% endraw %} {{ swarm_node.NodeID }}
      delegate_to: "{{ swarm_asked }}"
      register: swarm_tasks
      until: swarm_tasks.stdout_lines | select('match', '(Preparing|Starting|Running) ') | length == 0
      retries: 150
      delay: 2
      changed_when: false

    - name: Reboot
      ansible.builtin.reboot:
        reboot_timeout: 600

    - name: Wait until the node is back
      ansible.builtin.import_tasks: ready.yml
  always:
    - name: Let the node take tasks as before
      ansible.builtin.command: >-
        swarm node update --availability {{ swarm_availability.stdout }} --label-rm availability-before-reboot
        {{ swarm_node.NodeID }}
      delegate_to: "{{ swarm_asked }}"
