---
# The grain is a program on this machine.
ansible_python_interpreter: "{{ ansible_playbook_python }}"
