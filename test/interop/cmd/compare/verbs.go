package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// verb is the function that runs one kind of step on a server. It returns the normalized response.
// An error means that the comparison itself failed. The parameter number is the step's index, which
// verbs use to make subjects unique.
type verb func(p *peer, args object, number int) (string, error)

var verbs map[string]verb

func init() { // the table of verbs is filled in here to avoid an initialization cycle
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

// own lists the JSON keys whose values differ between any two servers, such as times, names and
// versions.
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

// uncounted removes two fields from a response that lists streams: the byte count of memory
// streams, and the first sequence of empty streams. lookAtStream ignores the same fields.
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

// restart ends the open pull requests and restarts the server. If the step asks for a kill, only
// the edge is killed. nats-server is stopped cleanly, because a kill may make it lose acknowledged
// messages.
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
