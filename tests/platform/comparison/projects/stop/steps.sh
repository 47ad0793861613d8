# shellcheck shell=bash
up
inside db begin
stop
start
await inside db true 2>/dev/null
inside db results
