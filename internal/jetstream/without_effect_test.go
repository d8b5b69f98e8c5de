package jetstream

import (
	"bytes"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"testing"
	"time"

	"petiole/internal/nats/broker"
)

// fieldLog collects the fields that the engine's log lines name.
type fieldLog struct {
	mu     sync.Mutex
	fields [][]byte
}

func (l *fieldLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := regexp.MustCompile(`has no effect.* field=(\w+)`).FindSubmatch(line); m != nil {
		l.fields = append(l.fields, bytes.Clone(m[1]))
	}
	return len(line), nil
}

func (l *fieldLog) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := fmt.Sprintf("%s", l.fields)
	l.fields = nil
	return taken
}

func TestFieldsWithoutEffectAreLogged(t *testing.T) {
	var log fieldLog
	n := startNodeOn(t, t.TempDir(), broker.Options{NoListen: true}, func(o *Options) { o.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	nc, _ := n.connect()
	for _, c := range []struct{ verb, name, fields, want string }{
		{"CREATE", "A", ``, "[]"},
		{"UPDATE", "A", `,"compression":"s2"`, "[]"},
		{"CREATE", "M", `,"compression":"s2","storage":"memory"`, "[compression]"},
		{"CREATE", "B", `,"persist_mode":"async","placement":{"tags":["ssd"]}`, "[persist_mode placement]"},
		{"CREATE", "B", `,"persist_mode":"async","placement":{"tags":["ssd"]}`, "[]"}, // it exists already
	} {
		m, err := nc.Request("$JS.API.STREAM."+c.verb+"."+c.name, []byte(`{"name":"`+c.name+`"`+c.fields+`}`), time.Minute)
		if err != nil || bytes.Contains(m.Data, []byte(`"error"`)) {
			t.Fatalf("%s %s: %+v, %v", c.verb, c.name, m, err)
		}
		if got := log.take(); got != c.want {
			t.Errorf("%s %s: warned of %s, want %s", c.verb, c.name, got, c.want)
		}
	}
}
