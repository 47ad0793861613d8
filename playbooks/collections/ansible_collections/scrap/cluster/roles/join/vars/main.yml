---
# Results of scrap.cluster.node_info. `item` is the name of the machine in the inventory.
join_answers: "{{ join_survey.results | selectattr('identity', 'defined') | list }}"
join_members: "{{ join_answers | selectattr('identity') | list }}"
join_silent: "{{ join_survey.results | rejectattr('identity', 'defined') | map(attribute='item') | list }}"
join_machine: "{{ join_answers | selectattr('item', '==', inventory_hostname) | first }}"

# The members whose daemon runs when the role has started those of the play.
join_contacts: >-
  {{ join_members | selectattr('running') | list
  + ([] if ansible_check_mode else join_members | selectattr('item', 'in', ansible_play_batch) | list) }}
