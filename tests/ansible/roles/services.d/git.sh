# shellcheck shell=bash
# Tests of the role git. steps.sh describes the functions.

git_pause_at() { echo openssh-server half-configured; }

# ssh_as USER: prints the command that connects with the key of a user.
ssh_as() { echo "ssh -F none -i $WORK/$1 -o IdentitiesOnly=yes -o BatchMode=yes -o UserKnownHostsFile=$WORK/hosts"; }

# git_as USER ARGUMENT...
git_as() {
  client env "GIT_SSH_COMMAND=$(ssh_as "$1")" git -c "user.name=$1" -c "user.email=$1@example.org" "${@:2}"
}

git_use() {
  local ssh
  client ssh-keyscan -t ed25519 "$ADDRESS" >"$WORK/hosts" 2>"$WORK/keyscan.log"
  expect 'the printed host key' "$(ssh-keygen -l -f "$WORK/hosts" | cut -d ' ' -f 2)" cat "$WORK/git-first.log"
  expect 'the printed URL' "git clone git@$ADDRESS:ana/thesis.git" cat "$WORK/git-first.log"
  git_as ana init --quiet --initial-branch main thesis
  echo 'chapter one' >"$WORK/thesis/text"
  git_as ana -C thesis add text
  git_as ana -C thesis commit --quiet --message 'Begin'
  git_as ana -C thesis push --quiet "git@$ADDRESS:ana/thesis.git" main
  refused 'another key' 'Permission denied (publickey)' git_as ben ls-remote "git@$ADDRESS:notes.git"
  read -ra ssh <<<"$(ssh_as ana)"
  refused 'a shell command' 'unrecognized command' client "${ssh[@]}" -n "git@$ADDRESS" id
}

git_read() {
  git_as ana clone --quiet "git@$ADDRESS:ana/thesis.git" clone
  expect 'the clone' 'chapter one' cat "$WORK/clone/text"
}

git_change() {
  play_rejected git 'not a public ssh key' '{git_keys: [id_ed25519.pub]}'
  play git changed --extra-vars "@$PARTS/changes.yml"
  expect 'a repository that is not listed' refs/heads/main git_as ben ls-remote "git@$ADDRESS:ana/thesis.git"
  refused 'a removed key' 'Permission denied (publickey)' git_as ana ls-remote "git@$ADDRESS:notes.git"
}
