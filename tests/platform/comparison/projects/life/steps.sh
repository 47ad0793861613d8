# shellcheck shell=bash
# started SERVICE NUMBER: waits for this start of a service.
started() { inside db await has "$1.starts" "$2"; }

up
started web 1
started untouched 1
started upgraded 1
see 'depends_on order of the first start' inside db head -n 5 /out/order

restart web
started web 2
inside web kept 'restart'
see 'restart of one service starts' inside db starts

# The program can end with the service.
inside web crash || true
started web 3
inside web kept 'crash'
see 'crash of one service starts' inside db starts

up
see 'change of nothing starts' inside db starts

sed -i 's/SETTING: before/SETTING: after/; s/probe:1 # upgraded/probe:2/; s/mem_limit: 32m/mem_limit: 48m/' compose.yaml
echo second | tee setting.conf >html/index.html
up
started web 4
started upgraded 2
inside web kept 'change of a variable'
see 'change of an image' inside upgraded cat /version /tmp/layer
inside db can 'change restarts other services with a volume' has untouched.starts 2
see 'change and a service without a volume' inside stateless cat /tmp/starts
see 'change restarts dependent services' inside dependent cat /tmp/starts
inside untouched can 'change keeps the files of other services' grep -x 1 /tmp/layer
