#!/bin/sh
# Pays for ten new orders, each once, and notes those that the service has confirmed.
batch=$(cat /proc/sys/kernel/random/uuid)
curl --silent --noproxy '*' --max-time 5 --request POST --fail-early --output /dev/null \
  --write-out '%{http_code} %{url}\n' "$PAYMENTS_URL/charges/$batch-[1-10]" | sed -n 's|^200 .*/||p' >>confirmed
