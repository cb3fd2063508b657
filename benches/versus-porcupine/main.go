// Checks one history with Porcupine, and exits as `ordeal check` does: 0 if it is valid, 10 if not, 11 if undecided.
//
// Usage: check kv|etcd FILE TIMEOUT
package main

import (
	"hash/maphash"
	"log"
	"math"
	"os"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// An entry is one line of a history.
type entry struct {
	process, kind, f, key, value string
}

// between returns the text after the first `open`, up to the next `close`.
func between(text, open, close string) string {
	_, rest, _ := strings.Cut(text, open)
	found, _, _ := strings.Cut(rest, close)
	return found
}

// parseKV parses `{:process 2, :type :ok, :f :get, :key "0", :value "a"}`.
func parseKV(line string) entry {
	return entry{
		process: between(line, ":process ", ","),
		kind:    between(line, ":type :", ","),
		f:       between(line, ":f :", ","),
		key:     between(line, `:key "`, `"`),
		value:   between(line, `:value "`, `"`),
	}
}

// parseEtcd parses `INFO  jepsen.util - 2 :ok :cas [2 4]`.
func parseEtcd(line string) entry {
	fields := strings.Fields(line)[3:]
	value := strings.TrimSuffix(strings.Trim(strings.Join(fields[3:], " "), "[]"), "nil")
	return entry{process: fields[0], kind: fields[1][1:], f: fields[2][1:], value: value}
}

// operations pairs the lines. An update with an unknown outcome never returns, and such a read is left out.
func operations(text string, parse func(string) entry) []porcupine.Operation {
	var all []porcupine.Operation
	pending := map[string]porcupine.Operation{}
	for number, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		parsed := parse(line)
		if parsed.kind == "invoke" {
			pending[parsed.process] = porcupine.Operation{Input: parsed, Call: int64(number)}
			continue
		}
		operation := pending[parsed.process]
		delete(pending, parsed.process)
		operation.Output, operation.Return = parsed, int64(number)
		if parsed.kind == "info" {
			operation.Return = math.MaxInt64
		}
		if parsed.kind == "ok" || (parsed.f != "get" && parsed.f != "read") {
			all = append(all, operation)
		}
	}
	if len(pending) > 0 {
		log.Fatal("an operation has no completion")
	}
	return all
}

func byKey(history []porcupine.Operation) [][]porcupine.Operation {
	keys := map[string][]porcupine.Operation{}
	for _, operation := range history {
		key := operation.Input.(entry).key
		keys[key] = append(keys[key], operation)
	}
	var parts [][]porcupine.Operation
	for _, part := range keys {
		parts = append(parts, part)
	}
	return parts
}

// step models one key, whose value is empty while it is absent.
func step(state, input, output any) (bool, any) {
	value, call, reply := state.(string), input.(entry), output.(entry)
	switch call.f {
	case "get", "read":
		return reply.value == value, state
	case "append":
		return true, value + call.value
	case "cas":
		expected, next, _ := strings.Cut(call.value, " ")
		if value == expected {
			return reply.kind != "fail", next
		}
		return reply.kind != "ok", state
	default:
		return true, call.value
	}
}

func main() {
	text, err := os.ReadFile(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	timeout, err := time.ParseDuration(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	parse := map[string]func(string) entry{"kv": parseKV, "etcd": parseEtcd}[os.Args[1]]
	seed := maphash.MakeSeed()
	hash := func(state any) uint64 { return maphash.String(seed, state.(string)) }
	model := porcupine.Model{Partition: byKey, Init: func() any { return "" }, Step: step, Hash: hash}
	result := porcupine.CheckOperationsTimeout(model, operations(string(text), parse), timeout)
	os.Exit(map[porcupine.CheckResult]int{porcupine.Ok: 0, porcupine.Illegal: 10, porcupine.Unknown: 11}[result])
}
