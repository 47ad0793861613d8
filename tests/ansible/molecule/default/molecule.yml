---
# tests/ansible/molecule/run sets the environment.
prerun: false
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_SCENARIO_DIRECTORY}/grains.scrap.yml
scenario:
  test_sequence: [create, converge, idempotence, side_effect, verify, destroy]
