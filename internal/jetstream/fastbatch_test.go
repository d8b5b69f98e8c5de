package jetstream

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/testkit/testwait"
)

// batchesAt makes TestFastBatchDialogues run against another server. The expected responses in its
// table are those of nats-server 2.15.2, except in the cases whose field own is set.
var batchesAt = flag.String("batches-at", "", "hold the dialogues of fast batches with the NATS server at this `URL`")

// Each case lists fast-batch messages that are published together, and all expected responses. A
// message is written as "ID.FLOW.GAPS.SEQUENCE.OPERATION", which is the part of its reply subject
// before ".$FI". Headers follow after "|". An entry "-" means: wait for a response to the previous
// message.
var fastDialogues = []struct {
	name    string
	cfg     string // the stream's configuration, apart from name and subjects
	publish []string
	want    []string // the expected responses, each prefixed by the end of the subject on which it arrives
	stored  int      // the number of stored messages
	own     bool     // nats-server responds differently
}{
	{
		name: "disabled", cfg: `"allow_batched":false`,
		publish: []string{"b.10.fail.1.0"},
		want: []string{
			`b.10.fail.1.0: refused 10205`,
		},
	},
	{
		name: "disabled, nobody is answered", cfg: `"allow_batched":false,"no_ack":true`,
		publish: []string{"b.10.fail.1.0"},
	},
	{
		name: "no acks", cfg: `"no_ack":true`,
		publish: []string{"b.1.fail.1.0", "b.1.fail.2.1", "b.1.fail.3.2", "b.1.fail.3.2"},
		want: []string{
			`b.1.fail.1.0: ack 1, every 1`,
			`b.1.fail.2.1: ack 2, every 1`,
			`b.1.fail.3.2: stored 3, last 3`,
		},
		stored: 3,
	},
	{
		name:    "commit",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1", "b.10.fail.3.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.3.2: stored 3, last 3`,
		},
		stored: 3,
	},
	{
		name:    "commit at once",
		publish: []string{"b.10.fail.1.2"},
		want: []string{
			`b.10.fail.1.2: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name:    "end of batch",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1", "b.10.fail.3.3"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.3.3: stored 2, last 2`,
		},
		stored: 2,
	},
	{
		name:    "end of batch at once",
		publish: []string{"b.10.fail.1.3"},
		want: []string{
			`b.10.fail.1.3: refused 10206`,
		},
	},
	{
		name:    "flow",
		publish: []string{"b.2.fail.1.0", "b.2.fail.2.1", "b.2.fail.3.1", "b.2.fail.4.1", "b.2.fail.5.1", "b.2.fail.6.2"},
		want: []string{
			`b.2.fail.1.0: ack 0, every 2`,
			`b.2.fail.2.1: ack 2, every 2`,
			`b.2.fail.4.1: ack 4, every 2`,
			`b.2.fail.6.2: stored 6, last 6`,
		},
		stored: 6,
	},
	{
		name:    "flow 0",
		publish: []string{"b.0.fail.1.0"},
		want: []string{
			`b.0.fail.1.0: ack 0, every 10`,
		},
		stored: 1,
	},
	{
		name:    "flow x",
		publish: []string{"b.x.fail.1.0"},
		want: []string{
			`b.x.fail.1.0: ack 0, every 10`,
		},
		stored: 1,
	},
	{
		name:    "flow 1000",
		publish: []string{"b.1000.fail.1.0"},
		want: []string{
			`b.1000.fail.1.0: ack 0, every 500`,
		},
		stored: 1,
	},
	{
		name:    "flow 100000",
		publish: []string{"b.100000.fail.1.0"},
		want: []string{
			`b.100000.fail.1.0: ack 0, every 500`,
		},
		stored: 1,
	},
	{
		name:    "two batches",
		publish: []string{"b.10.fail.1.0", "c.10.fail.1.0", "c.10.fail.2.1", "c.10.fail.3.1", "c.10.fail.4.1", "c.10.fail.5.1", "c.10.fail.6.1", "c.10.fail.7.1", "c.10.fail.8.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`c.10.fail.1.0: ack 0, every 1`,
			`c.10.fail.1.0: ack 1, every 2`,
			`c.10.fail.3.1: ack 3, every 4`,
			`c.10.fail.7.1: ack 7, every 8`,
			`c.10.fail.8.2: stored 8, last 9`,
		},
		stored: 9,
	},
	{
		name:    "ping",
		publish: []string{"b.2.fail.1.0", "b.2.fail.1.4", "b.2.fail.2.1", "b.2.fail.3.1", "b.2.fail.3.4", "b.2.fail.1.4"},
		want: []string{
			`b.2.fail.1.0: ack 0, every 2`,
			`b.2.fail.1.4: ack 0, every 2`,
			`b.2.fail.2.1: ack 2, every 2`,
			`b.2.fail.3.4: ack 2, every 2`,
			`b.2.fail.1.4: ack 2, every 2`,
		},
		stored: 3,
	},
	{
		name:    "ping of nothing",
		publish: []string{"b.2.fail.1.4", "b.2.fail.7.4"},
		want: []string{
			`b.2.fail.1.4: refused 10208`,
			`b.2.fail.7.4: refused 10208`,
		},
	},
	{
		name:    "ping ahead",
		publish: []string{"b.2.fail.1.0", "b.2.fail.3.4", "b.2.fail.2.1"},
		want: []string{
			`b.2.fail.1.0: ack 0, every 2`,
			`b.2.fail.3.4: gap 2 to 4`,
			`b.2.fail.3.4: stored 1, last 1`,
			`b.2.fail.2.1: refused 10208`,
		},
		stored: 1,
	},
	{
		name:    "ping ahead, ok",
		publish: []string{"b.2.ok.1.0", "b.2.ok.4.4", "b.2.ok.5.1", "b.2.ok.5.4", "b.2.ok.6.2"},
		want: []string{
			`b.2.ok.1.0: ack 0, every 2`,
			`b.2.ok.4.4: gap 2 to 5`,
			`b.2.ok.4.4: ack 4, every 2`,
			`b.2.ok.5.4: ack 4, every 2`,
			`b.2.ok.6.2: stored 6, last 3`,
		},
		stored: 3,
	},
	{
		name:    "gap",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1", "b.10.fail.4.1", "b.10.fail.5.1", "b.10.fail.6.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.4.1: gap 3 to 4`,
			`b.10.fail.4.1: stored 2, last 2`,
			`b.10.fail.5.1: refused 10208`,
			`b.10.fail.6.2: refused 10208`,
		},
		stored: 2,
	},
	{
		name:    "gap, ok",
		publish: []string{"b.10.ok.1.0", "b.10.ok.2.1", "b.10.ok.4.1", "b.10.ok.5.1", "b.10.ok.6.2"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.4.1: gap 3 to 4`,
			`b.10.ok.6.2: stored 6, last 5`,
		},
		stored: 5,
	},
	{
		name:    "gap at the commit",
		publish: []string{"b.10.fail.1.0", "b.10.fail.3.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.3.2: gap 2 to 3`,
			`b.10.fail.3.2: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name:    "gap at the commit, ok",
		publish: []string{"b.10.ok.1.0", "b.10.ok.3.2"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.3.2: gap 2 to 3`,
			`b.10.ok.3.2: stored 3, last 2`,
		},
		stored: 2,
	},
	{
		name:    "gap at the end",
		publish: []string{"b.10.fail.1.0", "b.10.fail.3.3"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.3.3: gap 2 to 3`,
			`b.10.fail.3.3: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name:    "gap at the end, ok",
		publish: []string{"b.10.ok.1.0", "b.10.ok.3.3"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.3.3: gap 2 to 3`,
			`b.10.ok.3.3: stored 2, last 1`,
		},
		stored: 1,
	},
	{
		name:    "twice",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1", "b.10.fail.2.1", "b.10.fail.3.1"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.1: gap 3 to 2`,
			`b.10.fail.2.1: stored 2, last 2`,
			`b.10.fail.3.1: refused 10208`,
		},
		stored: 2,
	},
	{
		name:    "twice, ok",
		publish: []string{"b.10.ok.1.0", "b.10.ok.2.1", "b.10.ok.2.1", "b.10.ok.3.1"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.2.1: gap 3 to 2`,
			`b.10.ok.2.1: stored 2, last 2`,
			`b.10.ok.3.1: refused 10208`,
		},
		stored: 2,
	},
	{
		name:    "first twice",
		publish: []string{"b.10.ok.1.0", "b.10.ok.1.0", "b.10.ok.2.1"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.1.0: gap 2 to 1`,
			`b.10.ok.1.0: stored 1, last 1`,
			`b.10.ok.2.1: refused 10208`,
		},
		stored: 1,
	},
	{
		name:    "append to nothing",
		publish: []string{"b.10.fail.2.1", "b.10.fail.2.2", "b.10.fail.2.3"},
		want: []string{
			`b.10.fail.2.1: refused 10208`,
			`b.10.fail.2.2: refused 10208`,
			`b.10.fail.2.3: refused 10208`,
		},
	},
	{
		name:    "again",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.2", "b.10.fail.1.0", "b.10.fail.2.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.2: stored 2, last 2`,
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.2: stored 2, last 4`,
		},
		stored: 4,
	},
	{
		name:    "patterns",
		publish: []string{"b.10.maybe.1.0", "b.10.ok.0.0", "b.10.ok.x.0", "b.10.ok.2.0", "b.10.ok.1.1", "b.10.ok.1.5", "b.10.ok.1.-1", "b.10.ok.1.x", "b.10.ok.18446744073709551615.1", "10.ok.1.0", "ok.1.0"},
		want: []string{
			`b.10.maybe.1.0: refused 10206`,
			`b.10.ok.0.0: refused 10206`,
			`b.10.ok.x.0: refused 10206`,
			`b.10.ok.2.0: refused 10206`,
			`b.10.ok.1.1: refused 10206`,
			`b.10.ok.1.5: refused 10206`,
			`b.10.ok.1.-1: refused 10206`,
			`b.10.ok.1.x: refused 10206`,
			`b.10.ok.18446744073709551615.1: refused 10206`,
			`10.ok.1.0: ack 0, every 10`,
			`ok.1.0: refused 10206`,
		},
		stored: 1,
	},
	{
		name:    "long id",
		publish: []string{strings.Repeat("x", 64) + ".10.fail.1.2", "-", strings.Repeat("x", 65) + ".10.fail.1.2"},
		want: []string{
			`xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.10.fail.1.2: stored 1, last 1`,
			`xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.10.fail.1.2: refused 10207`,
		},
		stored: 1,
	},
	{
		name:    "id to quote",
		publish: []string{`b"\ü.10.fail.1.2`},
		want: []string{
			`b"\ü.10.fail.1.2: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name:    "first refused",
		publish: []string{"b.10.fail.1.0|Nats-Expected-Last-Sequence: 5", "b.10.fail.2.1"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.1.0: refused 10071`,
			`b.10.fail.2.1: refused 10208`,
		},
	},
	{
		name:    "first refused, ok",
		publish: []string{"b.10.ok.1.0|Nats-Expected-Last-Sequence: 5", "b.10.ok.2.1", "b.10.ok.3.3"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.1.0: error 10071 at 1`,
			`b.10.ok.3.3: stored 2, last 1`,
		},
		stored: 1,
	},
	{
		name:    "refused",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1|Nats-Expected-Last-Sequence: 5", "b.10.fail.3.1", "b.10.fail.4.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.1: error 10071 at 2`,
			`b.10.fail.2.1: stored 1, last 1`,
			`b.10.fail.3.1: refused 10208`,
			`b.10.fail.4.2: refused 10208`,
		},
		stored: 1,
	},
	{
		name:    "duplicate at the commit, where an acknowledgement is due",
		publish: []string{"b.2.fail.1.0|Nats-Msg-Id: 1", "b.2.fail.2.2|Nats-Msg-Id: 1"},
		want: []string{
			`b.2.fail.1.0: ack 0, every 2`,
			`b.2.fail.2.2: ack 2, every 2`,
			`b.2.fail.2.2: stored 2, last 1`,
		},
		stored: 1,
	},
	{
		name:    "refused and begun again",
		publish: []string{"b.10.fail.1.0|Nats-Expected-Last-Sequence: 5", "b.10.fail.2.1", "b.10.fail.1.0", "b.10.fail.2.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.1.0: refused 10071`,
			`b.10.fail.2.1: refused 10208`,
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.2: stored 2, last 2`,
		},
		stored: 2,
	},
	{
		name:    "refused, ok",
		publish: []string{"b.10.ok.1.0", "b.10.ok.2.1|Nats-Expected-Last-Sequence: 5", "b.10.ok.3.1", "b.10.ok.4.2"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.2.1: error 10071 at 2`,
			`b.10.ok.4.2: stored 4, last 3`,
		},
		stored: 3,
	},
	{
		name:    "refused where an acknowledgement is due, ok",
		publish: []string{"b.2.ok.1.0", "b.2.ok.2.1|Nats-Expected-Last-Sequence: 5", "b.2.ok.2.4"},
		want: []string{
			`b.2.ok.1.0: ack 0, every 2`,
			`b.2.ok.2.1: error 10071 at 2`,
			`b.2.ok.2.1: ack 2, every 2`, // without this acknowledgement the client would wait forever
			`b.2.ok.2.4: ack 2, every 2`,
		},
		stored: 1,
		own:    true,
	},
	{
		name:    "commit refused",
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.2|Nats-Expected-Last-Sequence: 5"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.2: error 10071 at 2`,
			`b.10.fail.2.2: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name:    "commit refused, ok",
		publish: []string{"b.10.ok.1.0", "b.10.ok.2.2|Nats-Expected-Last-Sequence: 5"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.2.2: error 10071 at 2`,
			`b.10.ok.2.2: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name:    "only commit refused",
		publish: []string{"b.10.fail.1.2|Nats-Expected-Last-Sequence: 5"},
		want: []string{
			`b.10.fail.1.2: refused 10071`,
		},
	},
	{
		name:    "only commit refused, ok",
		publish: []string{"b.10.ok.1.2|Nats-Expected-Last-Sequence: 5"},
		want: []string{
			`b.10.ok.1.2: error 10071 at 1`,
			`b.10.ok.1.2: stored 0, last 0`,
		},
	},
	{
		name:    "all refused, ok",
		publish: []string{"b.10.ok.1.0|Nats-Expected-Last-Sequence: 5", "b.10.ok.2.1|Nats-Expected-Last-Sequence: 5", "b.10.ok.3.3"},
		want: []string{
			`b.10.ok.1.0: ack 0, every 10`,
			`b.10.ok.1.0: error 10071 at 1`,
			`b.10.ok.2.1: error 10071 at 2`,
			`b.10.ok.3.3: stored 2, last 0`,
		},
	},
	{
		name:    "duplicate",
		publish: []string{"b.2.fail.1.0|Nats-Msg-Id: 1", "b.2.fail.2.1|Nats-Msg-Id: 1", "b.2.fail.3.1|Nats-Msg-Id: 3", "b.2.fail.4.1|Nats-Msg-Id: 1", "b.2.fail.5.2|Nats-Msg-Id: 5"},
		want: []string{
			`b.2.fail.1.0: ack 0, every 2`,
			`b.2.fail.2.1: ack 2, every 2`,
			`b.2.fail.4.1: ack 4, every 2`,
			`b.2.fail.5.2: stored 5, last 3`,
		},
		stored: 3,
	},
	{
		name:    "duplicate at the commit",
		publish: []string{"b.9.fail.1.0|Nats-Msg-Id: 1", "b.9.fail.2.2|Nats-Msg-Id: 1"},
		want: []string{
			`b.9.fail.1.0: ack 0, every 9`,
			`b.9.fail.2.2: stored 2, last 1`,
		},
		stored: 1,
	},
	{
		name:    "only duplicates",
		publish: []string{"b.9.fail.1.2|Nats-Msg-Id: 1", "-", "c.9.fail.1.2|Nats-Msg-Id: 1", "-", "d.9.fail.1.0|Nats-Msg-Id: 1", "d.9.fail.2.2|Nats-Msg-Id: 1", "-", "e.9.fail.1.0|Nats-Msg-Id: 1", "e.9.fail.2.3"},
		want: []string{
			`b.9.fail.1.2: stored 1, last 1`,
			`c.9.fail.1.2: stored 1, last 1, duplicate`,
			`d.9.fail.1.0: ack 0, every 9`,
			`d.9.fail.2.2: stored 2, last 0`,
			`e.9.fail.1.0: ack 0, every 9`,
			`e.9.fail.2.3: stored 1, last 0`,
		},
		stored: 1,
	},
	{
		name:    "only duplicates, ok",
		publish: []string{"b.9.ok.1.2|Nats-Msg-Id: 1", "-", "c.9.ok.1.2|Nats-Msg-Id: 1"},
		want: []string{
			`b.9.ok.1.2: stored 1, last 1`,
			`c.9.ok.1.2: stored 1, last 0`,
		},
		stored: 1,
	},
	{
		name: "full", cfg: `"discard":"new","max_msgs":2`,
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1", "b.10.fail.3.1", "b.10.fail.4.1"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.3.1: error 10077 at 3`,
			`b.10.fail.3.1: stored 2, last 2`,
			`b.10.fail.4.1: refused 10208`,
		},
		stored: 2,
	},
	{
		name: "too large", cfg: `"max_msg_size":40`,
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1|A: 4567890123456789012345678901234567890", "b.10.fail.3.1"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.1: refused 10054`,
			`b.10.fail.3.1: gap 2 to 3`,
			`b.10.fail.3.1: stored 1, last 1`,
		},
		stored: 1,
	},
	{
		name: "in memory", cfg: `"storage":"memory"`,
		publish: []string{"b.2.fail.1.0", "b.2.fail.2.1", "b.2.fail.3.1|Nats-Expected-Last-Sequence: 5", "b.2.fail.4.2"},
		want: []string{
			`b.2.fail.1.0: ack 0, every 2`,
			`b.2.fail.2.1: ack 2, every 2`,
			`b.2.fail.3.1: error 10071 at 3`,
			`b.2.fail.3.1: stored 2, last 2`,
			`b.2.fail.4.2: refused 10208`,
		},
		stored: 2,
	},
	{
		name: "atomic as well", cfg: `"allow_atomic":true`,
		publish: []string{"b.10.fail.1.0|Nats-Batch-Id: a|Nats-Batch-Sequence: 1", "b.10.fail.2.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.2: stored 2, last 2`,
		},
		stored: 2,
	},
	{
		name:    "atomic header",
		publish: []string{"b.10.fail.1.0|Nats-Batch-Id: a|Nats-Batch-Sequence: 1", "b.10.fail.2.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.2: stored 2, last 2`,
		},
		stored: 2,
	},
	{
		name:    "API level",
		publish: []string{"b.10.fail.1.0|Nats-Required-Api-Level: 1", "b.10.fail.2.1|Nats-Required-Api-Level: 99", "b.10.fail.3.1"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.2.1: refused 10185`,
			`b.10.fail.3.1: refused 10208`,
		},
		stored: 1,
	},
	{
		name: "rollup", cfg: `"allow_rollup_hdrs":true`,
		publish: []string{"b.10.fail.1.0", "b.10.fail.2.1|Nats-Rollup: all", "b.10.fail.3.2"},
		want: []string{
			`b.10.fail.1.0: ack 0, every 10`,
			`b.10.fail.3.2: stored 3, last 3`,
		},
		stored: 2,
	},
	{
		name: "nobody wants it", cfg: `"retention":"interest"`,
		publish: []string{"b.1.fail.1.0", "b.1.fail.2.1", "b.1.fail.3.2"},
		want: []string{
			`b.1.fail.1.0: ack 0, every 1`,
			`b.1.fail.1.0: ack 1, every 1`,
			`b.1.fail.2.1: ack 2, every 1`,
			`b.1.fail.3.2: stored 3, last 3`,
		},
	},
}

func TestFastBatchDialogues(t *testing.T) {
	var nc *nats.Conn
	if *batchesAt != "" {
		nc = must(nats.Connect(*batchesAt))
		defer nc.Close()
	} else {
		nc, _ = startNode(t, t.TempDir()).connect()
	}
	for i, d := range fastDialogues {
		if d.own && *batchesAt != "" {
			continue
		}
		t.Run(d.name, func(t *testing.T) {
			name := fmt.Sprintf("S%d", i)
			cfg := `{"name":"` + name + `","subjects":["s"],"allow_batched":true`
			if d.cfg != "" {
				cfg += "," + d.cfg
			}
			if a, raw := ask(t, nc, "STREAM.CREATE."+name, strings.Replace(cfg, `"allow_batched":true,"allow_batched":false`, `"allow_batched":false`, 1)+"}"); a.Error != nil {
				t.Fatalf("%s", raw)
			}
			defer ask(t, nc, "STREAM.DELETE."+name, "")
			inbox := nats.NewInbox()
			sub := must(nc.SubscribeSync(inbox + ".>"))
			defer func() { _ = sub.Unsubscribe() }()
			var got []string
			hear := func() (subject string) {
				m, err := sub.NextMsg(testwait.Patience)
				if err != nil {
					t.Fatalf("%v after\n%s", err, strings.Join(got, "\n"))
				}
				got = append(got, strings.TrimSuffix(strings.TrimPrefix(m.Subject, inbox+"."), ".$FI")+": "+brief(t, m.Data, name))
				return m.Subject
			}
			last := ""
			for _, p := range d.publish {
				if p == "-" {
					for hear() != last {
					}
					continue
				}
				tail, headers, _ := strings.Cut(p, "|")
				last = inbox + "." + tail + ".$FI"
				m := &nats.Msg{Subject: "s", Reply: last, Header: nats.Header{}}
				for h := range strings.SplitSeq(headers, "|") {
					if k, v, ok := strings.Cut(h, ": "); ok {
						m.Header[k] = []string{v}
					}
				}
				if err := nc.PublishMsg(m); err != nil {
					t.Fatal(err)
				}
			}
			for len(got) < len(d.want) {
				hear()
			}
			state := fmt.Sprintf(`"messages":%d,`, d.stored)
			for end := time.Now().Add(testwait.Patience); ; { // the last stored message may get no response, so poll
				_, raw := ask(t, nc, "STREAM.INFO."+name, "")
				if strings.Contains(string(raw), state) {
					break
				}
				if time.Now().After(end) {
					t.Fatalf("state: %s, want %s", raw, state)
				}
			}
			for n, _, _ := sub.Pending(); n > 0; n-- {
				hear()
			}
			if !slices.Equal(got, d.want) {
				t.Errorf("answers:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(d.want, "\n"))
			}
		})
	}
}

// In a fast batch that allows no gaps, a refused message ends the batch, even if later messages are
// already being written to disk. A restart ends all batches.
func TestFastBatchWithoutGaps(t *testing.T) {
	const refused, all = 700, 2000
	dir := t.TempDir()
	n := startNode(t, dir)
	nc, _ := n.connect()
	if a, raw := ask(t, nc, "STREAM.CREATE.S", `{"name":"S","subjects":["s"],"allow_batched":true}`); a.Error != nil {
		t.Fatalf("%s", raw)
	}
	publish := func(nc *nats.Conn, id string, seq, op int, hdr nats.Header) *nats.Subscription {
		t.Helper()
		inbox := nats.NewInbox()
		sub := must(nc.SubscribeSync(inbox + ".>"))
		m := &nats.Msg{Subject: "s", Reply: fmt.Sprintf("%s.%s.1000.fail.%d.%d.$FI", inbox, id, seq, op), Header: hdr}
		if err := nc.PublishMsg(m); err != nil {
			t.Fatal(err)
		}
		return sub
	}
	answer := func(sub *nats.Subscription) string { return brief(t, must(sub.NextMsg(testwait.Patience)).Data, "S") }
	publish(nc, "goes-on", 1, batch.Start, nil)
	publish(nc, "b", 1, batch.Start, nil)
	var wrong *nats.Subscription
	for seq := 2; seq <= all; seq++ {
		if seq == refused {
			wrong = publish(nc, "b", seq, batch.Append, nats.Header{"Nats-Expected-Last-Sequence": {"1"}})
			continue
		}
		publish(nc, "b", seq, batch.Append, nil)
	}
	if got := answer(publish(nc, "b", all+1, batch.End, nil)); got != "refused 10208" {
		t.Errorf("the end of the batch: %s", got)
	}
	if got := answer(wrong) + "; " + answer(wrong); got != fmt.Sprintf("error 10071 at %d; stored %d, last %d", refused, refused-1, refused) {
		t.Error(got)
	}
	check := func(when string, msgs uint64) {
		t.Helper()
		if st := must2(n.e.Stream("S")).State(); st.Msgs != msgs || st.Last != msgs {
			t.Errorf("%s: %+v, want %d messages", when, st, msgs)
		}
	}
	check("before the restart", refused)
	n.crash()
	n = startNode(t, dir)
	check("after the restart", refused)
	nc, _ = n.connect()
	if got := answer(publish(nc, "goes-on", 2, batch.Commit, nil)); got != "refused 10208" {
		t.Errorf("a batch from before the restart: %s", got)
	}
	if got := answer(publish(nc, "b", 1, batch.Commit, nil)); got != fmt.Sprintf("stored 1, last %d", refused+1) {
		t.Errorf("another one: %s", got)
	}
}

// brief summarizes a response to a fast batch.
func brief(t *testing.T, doc []byte, stream string) string {
	t.Helper()
	var d struct {
		Type      string     `json:"type"`
		Error     *api.Error `json:"error"`
		Stream    string     `json:"stream"`
		Seq       uint64     `json:"seq"`
		LastSeq   uint64     `json:"last_seq"`
		Messages  uint64     `json:"msgs"`
		Batch     string     `json:"batch"`
		Count     uint64     `json:"count"`
		Duplicate bool       `json:"duplicate"`
	}
	dec := json.NewDecoder(bytes.NewReader(doc))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&d); err != nil || d.Type == "" && d.Stream != stream {
		return string(doc)
	}
	switch {
	case d.Type == "ack":
		return fmt.Sprintf("ack %d, every %d", d.Seq, d.Messages)
	case d.Type == "gap":
		return fmt.Sprintf("gap %d to %d", d.LastSeq, d.Seq)
	case d.Type == "err":
		return fmt.Sprintf("error %d at %d", d.Error.ErrCode, d.Seq)
	case d.Error != nil:
		return fmt.Sprintf("refused %d", d.Error.ErrCode)
	case d.Duplicate:
		return fmt.Sprintf("stored %d, last %d, duplicate", d.Count, d.Seq)
	}
	return fmt.Sprintf("stored %d, last %d", d.Count, d.Seq)
}
