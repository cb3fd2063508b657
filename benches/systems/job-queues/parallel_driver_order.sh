#!/bin/sh
# Places one order, and notes it if the service has accepted it.
receipt=$PWD/receipt-$(cat /proc/sys/kernel/random/uuid)
if curl --silent --fail --noproxy '*' --max-time 2 --request POST "http://web1:8000$receipt"; then
  echo "$receipt" >>accepted
fi
# A night also tries an unlimited rate, whose backlog would take the worker many minutes.
sleep 0.8
