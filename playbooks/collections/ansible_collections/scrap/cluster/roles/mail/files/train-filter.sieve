# Managed by Ansible: role scrap.cluster.mail. Trains Rspamd with a message that a user moves into Junk or out of it.
require ["copy", "environment", "imapsieve", "vnd.dovecot.pipe"];

if environment :is "imap.mailbox" "Junk" {
  pipe :copy "rspamc" ["learn_spam"];
} elsif not environment :is "imap.mailbox" "Trash" {
  pipe :copy "rspamc" ["learn_ham"];
}
