package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// verb runs a step on a server and returns the normalized response. An error means that the
// comparison itself failed. The step's number gives it unique subjects.
type verb func(p *peer, args object, number int) (string, error)

var verbs map[string]verb

func init() { // avoids an initialization cycle
	verbs = map[string]verb{
		"stream":      makeStream,
		"edit":        editStream,
		"purge":       purge,
		"delete":      deleteMessage,
		"get":         getMessage,
		"gone":        awaitGone,
		"direct":      directGet,
		"publish":     publish,
		"batch":       publishBatch,
		"consumer":    makeConsumer,
		"remove":      removeConsumer,
		"pause":       pauseConsumer,
		"unpin":       unpinConsumer,
		"reset":       resetConsumer,
		"subscribe":   subscribe,
		"unsubscribe": unsubscribe,
		"pull":        pull,
		"leave":       leavePulls,
		"ack":         acknowledge,
		"bucket":      makeBucket,
		"key":         useKey,
		"request":     request,
		"restart":     restart,
		"wait":        wait,
	}
}

// told returns a response as text, without its server-specific fields.
func told(a answer, unsaid ...string) string {
	if err := a.err(); err != nil {
		return err.Error()
	}
	return text(common(without(object(a), unsaid...)))
}

// own lists the keys of server-specific fields: times, names, versions.
var own = []string{"type", "created", "ts", "cluster", "opt_start_time", "pause_until", "pause_remaining", "timestamp", "last_active", "time", "first_ts", "last_ts"}

// common returns v without server-specific fields, at any depth.
func common(v any) any {
	switch v := v.(type) {
	case object:
		v = without(v, own...)
		for k, x := range v {
			if k == "metadata" {
				x = tags(x)
			}
			if v[k] = common(x); v[k] == nil {
				delete(v, k)
			}
		}
		return v
	case []any:
		for i := range v {
			v[i] = common(v[i])
		}
		if len(v) == 0 {
			return nil // treat an empty list as null, which nats-server sends for some lists
		}
	}
	return v
}

// tags returns the metadata that clients set, or nil if there is none.
func tags(v any) any {
	all, _ := v.(object)
	for k := range all {
		if strings.HasPrefix(k, "_nats.") {
			delete(all, k)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return all
}

// plain returns the configuration in a response as text.
func plain(a answer) string {
	if err := a.err(); err != nil {
		return err.Error()
	}
	return text(common(a.part("config")))
}

// request sends any request to the JetStream API: {"subject": "STREAM.INFO.S", "body": {}}.
func request(p *peer, args object, _ int) (string, error) {
	a, err := decode[struct {
		Subject string
		Body    any
		Raw     *string
	}](args)
	if err != nil {
		return "", err
	}
	var body any = a.Body
	if a.Raw != nil {
		body = []byte(*a.Raw)
	}
	got := p.request(a.Subject, body)
	said := told(uncounted(got))
	if got["config"] != nil {
		said = plain(got)
	}
	p.mail.mu.Lock()
	defer p.mail.mu.Unlock()
	if name, _ := got["name"].(string); name != "" && !strings.Contains(text(args), name) {
		p.mail.named = append(p.mail.named, name)
	}
	return p.mail.nameless(said), nil
}

// uncounted removes from a list of streams the fields that lookAtStream also ignores: the bytes of
// memory streams, and the first sequence of an empty stream.
func uncounted(a answer) answer {
	streams, _ := a["streams"].([]any)
	for _, s := range streams {
		s, _ := s.(object)
		config, _ := s["config"].(object)
		state, _ := s["state"].(object)
		if config["storage"] == "memory" {
			delete(state, "bytes")
		}
		if text(state["messages"]) == "0" {
			delete(state, "first_seq")
		}
	}
	return a
}

// restart ends open pulls and restarts the server. With kill only the edge is killed, because
// nats-server may lose acknowledged messages.
func restart(p *peer, args object, _ int) (string, error) {
	if err := p.shut("pull."); err != nil {
		return "", err
	}
	kill, _ := args["kill"].(bool)
	clear(p.seen.stored)
	return "", p.restart(kill && p.name == edgeName)
}

// wait sleeps so that the servers' timers can fire: {"for": "2s"}.
func wait(_ *peer, args object, _ int) (string, error) {
	d, err := time.ParseDuration(fmt.Sprint(args["for"]))
	if err != nil {
		return "", err
	}
	time.Sleep(d)
	return "", nil
}

// reply formats the response to a message.
func reply(m *nats.Msg, err error) string {
	if err != nil {
		return err.Error()
	}
	if len(m.Data) == 0 {
		return "empty " + headerText(m.Header)
	}
	var a answer
	if json.Unmarshal(m.Data, &a) != nil {
		return string(m.Data)
	}
	return told(a)
}
