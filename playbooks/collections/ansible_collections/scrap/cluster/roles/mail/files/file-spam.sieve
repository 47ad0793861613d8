# Managed by Ansible: role scrap.cluster.mail. Puts the messages that Rspamd has marked into the folder Junk.
require ["fileinto", "mailbox"];

if header :is "X-Spam" "Yes" {
  fileinto :create "Junk";
  stop;
}
