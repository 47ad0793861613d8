# Converts the commented example of the configuration into the manual page scrapd.toml(5). A comment describes the keys
# that follow it. A line with `#` directly before a key is an example of this key.

function escape(text) {
  gsub(/\\/, "\\e", text)
  gsub(/-/, "\\-", text)
  while (sub(/`/, "\\fB", text)) sub(/`/, "\\fR", text)
  return "\\&" text
}

function end_keys() {
  if (in_keys) print ".fi\n.RE"
  in_keys = 0
}

function print_comment() {
  if (comment == "") return
  end_keys()
  printf ".PP\n%s", comment
  comment = ""
}

BEGIN {
  print ".TH SCRAPD.TOML 5 \"\" SCRAP \"File Formats\""
  print ".SH NAME\nscrapd.toml \\- configuration of a SCRAP node"
  print ".SH SYNOPSIS\n.I /etc/scrap/scrapd.toml\n.SH DESCRIPTION\n.ad l"
}

/^# / { comment = comment escape(substr($0, 3)) "\n"; next }

/^$/ { print_comment(); end_keys(); next }

/^\[/ { end_keys(); print ".SS " $0; print_comment(); next }

{
  print_comment()
  if (!in_keys) print ".PP\n.RS 4\n.nf"
  in_keys = 1
  key = $0
  sub(/^#/, "", key)
  remark = ""
  if (match(key, / +# /)) {
    remark = substr(key, RSTART + RLENGTH)
    key = substr(key, 1, RSTART - 1)
  }
  print "\\fB" escape(key) "\\fR"
  if (remark != "") print ".fi\n.RS 4\n" escape(remark) "\n.RE\n.nf"
}

END {
  end_keys()
  print ".SH SEE ALSO\n.BR scrapd (1),\n.BR scrapctl (1)"
}
