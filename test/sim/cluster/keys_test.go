package cluster

import (
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/anishathalye/porcupine"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
)

const bucket = "KEYS"

// keys records gets, puts and compare-and-sets on a key-value bucket. The bucket keeps all
// revisions, so it shows afterwards which unanswered writes took effect.
type keys struct {
	w *world

	mu      sync.Mutex
	history [2][]keyOp
	known   [2]uint64 // a recent revision of each key
}

type keyOp struct {
	verb, node  string // "get", "put" or "cas"
	value       string
	expect      uint64
	revision    uint64 // the revision that was read or written
	conflict    bool
	call, reply int64
}

// unanswered is the reply time of an operation with an unknown outcome.
const unanswered = math.MaxInt64

// register is the linearizability model of one key. Its state is the key's current revision.
var register = porcupine.Model{
	Init: func() any { return uint64(0) },
	Step: func(state, input, _ any) (bool, any) {
		revision, op := state.(uint64), input.(keyOp)
		switch {
		case op.verb == "get":
			return op.revision == revision, state
		case op.conflict:
			return op.expect != revision, state
		}
		return op.revision > revision && (op.verb == "put" || op.expect == revision), op.revision
	},
}

func (k *keys) operate(c *client) error {
	key := c.IntN(len(k.history))
	op := keyOp{verb: []string{"get", "get", "put", "cas", "cas"}[c.IntN(5)], expect: k.recent(key), call: k.w.tick(), reply: unanswered}
	do := op.write
	if op.verb == "get" {
		do = []func(*client, string) error{op.get, op.getDirect}[c.IntN(2)]
	}
	err := do(c, fmt.Sprint(bucket, ".", key))
	if op.node = c.at; err == nil {
		op.reply = k.w.tick()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.history[key], k.known[key] = append(k.history[key], op), max(k.known[key], op.revision)
	return err
}

func (k *keys) recent(key int) uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.known[key]
}

func (op *keyOp) write(c *client, subject string) error {
	op.value = fmt.Sprint(op.call)
	m := message{subject: subject, data: []byte(op.value)}
	if op.verb == "cas" {
		m.header = wire.AppendHeader(nil, "Nats-Expected-Last-Subject-Sequence", fmt.Sprint(op.expect))
	}
	var ack api.PubAck
	m, err := c.request(m)
	if err == nil {
		err = m.decode(&ack)
	}
	if op.revision, op.conflict = ack.Sequence, errors.Is(err, api.ErrStreamWrongLastSequence); op.conflict {
		return nil
	}
	return err
}

func (op *keyOp) get(c *client, subject string) error {
	var r api.MsgGetResponse
	err := c.call("STREAM.MSG.GET."+bucket, object{"last_by_subj": subject}, &r)
	if err == nil {
		op.revision, op.value = r.Message.Sequence, string(r.Message.Data)
	} else if errors.Is(err, api.ErrNoMessageFound) {
		return nil
	}
	return err
}

func (op *keyOp) getDirect(c *client, subject string) error {
	m, err := c.request(apiRequest("DIRECT.GET."+bucket+"."+subject, nil))
	if err != nil || m.status() == 404 {
		return err
	}
	if op.revision, op.value = m.sequence(), string(m.data); op.revision == 0 {
		return fmt.Errorf("direct get: %q %s", m.header, m.data)
	}
	return nil
}

// audit checks the recorded operations against the messages in the key-value bucket's stream, and
// checks that they are linearizable.
func (k *keys) audit(stored map[uint64][]byte, sum *counts) {
	revisions := map[string]uint64{}
	for seq, value := range stored {
		if other := revisions[string(value)]; other != 0 {
			k.w.violate("%s: one write is stored twice, at %d and %d", bucket, other, seq)
		}
		revisions[string(value)] = seq
	}
	for key, history := range k.history {
		var ops []porcupine.Operation
		for _, op := range history {
			if op.reply == unanswered {
				if op.revision = revisions[op.value]; op.revision == 0 {
					continue
				}
			} else if op.revision != revisions[op.value] {
				k.w.violate("%s: the value of %+v has revision %d now", bucket, op, revisions[op.value])
			}
			ops = append(ops, porcupine.Operation{Input: op, Call: op.call, Return: op.reply})
		}
		sum.KeyOps += len(ops)
		if !porcupine.CheckOperations(register, ops) {
			for _, op := range ops {
				k.w.logf("%+v", op.Input)
			}
			k.w.violate("%s: the history of key %d is not linearizable", bucket, key)
		}
	}
}
