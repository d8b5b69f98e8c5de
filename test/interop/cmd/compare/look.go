package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// view is what a client sees of a server: a text for each named part, such as a stream's messages
// or a consumer.
type view map[string]string

// delivers reports whether the client has asked a consumer for messages.
func (v view) delivers() bool {
	return slices.ContainsFunc(sortedKeys(v), func(part string) bool { return strings.HasPrefix(part, "what came to") })
}

// memory caches what the client has read of a server's state, so that no message is read twice.
// References in steps, such as @last, are resolved from it; see refs.go.
type memory struct {
	last   uint64            // the last sequence of the test stream S
	of     map[string]uint64 // the last sequence of each subject in S
	stored map[string]stored // messages by stream and sequence
	stream contents          // the test stream S, or the key-value bucket's stream
	timers timers
}

type stored struct {
	subject, line string
	at            time.Time
	seq           uint64
}

func (m *memory) clear() {
	*m = memory{of: map[string]uint64{}, stored: map[string]stored{}, timers: timers{}}
}

func place(stream string, seq uint64) string { return fmt.Sprint(stream, "#", seq) }

func (p *peer) snapshot() (snapshot, error) {
	v, err := p.look()
	return snapshot{v, p.seen.stream, time.Now()}, err
}

// look returns all streams with their messages and consumers, and the messages that the client has
// received.
func (p *peer) look() (view, error) {
	v := view{}
	var names struct{ Streams []string }
	if err := p.ask("STREAM.NAMES", nil, &names); err != nil {
		return nil, err
	}
	if slices.Contains(names.Streams, copyName) && slices.Contains(names.Streams, "S") {
		lag, err := p.awaitCopy()
		if err != nil {
			return nil, err
		}
		v["lag of "+copyName] = lag
	}
	for _, name := range names.Streams {
		if err := p.lookAtStream(v, name); err != nil {
			return nil, err
		}
		if err := p.lookAtConsumers(v, name); err != nil {
			return nil, err
		}
	}
	p.mail.mu.Lock()
	defer p.mail.mu.Unlock()
	for subject, b := range p.mail.boxes {
		v["what came to "+subject] = strings.Join(b.lines, "\n")
	}
	notices := strings.Split(p.mail.nameless(strings.Join(p.mail.notices, "\n")), "\n")
	v["notices"] = strings.Join(slices.Sorted(slices.Values(notices)), "\n")
	return v, nil
}

// ask sends a request to the JetStream API, and decodes the response into v.
func (p *peer) ask(subject string, body, v any) error {
	a := p.request(subject, body)
	if err := a.err(); err != nil {
		return fmt.Errorf("%s of %s: %w", subject, p.name, err)
	}
	return json.Unmarshal([]byte(text(a)), v)
}

func (p *peer) lookAtStream(v view, name string) error {
	var info struct {
		Config streamConfig
		State  object
	}
	if err := p.ask("STREAM.INFO."+name, object{"subjects_filter": ">", "deleted_details": true}, &info); err != nil {
		return err
	}
	var state struct {
		FirstSeq uint64    `json:"first_seq"`
		LastSeq  uint64    `json:"last_seq"`
		FirstTS  time.Time `json:"first_ts"`
		LastTS   time.Time `json:"last_ts"`
		Messages int
		Bytes    int
		Deleted  []uint64
	}
	if err := json.Unmarshal([]byte(text(info.State)), &state); err != nil {
		return err
	}
	if name == "S" {
		p.seen.last = state.LastSeq
		clear(p.seen.of)
	}
	var lines []string
	held := contents{config: info.Config, last: state.LastSeq, bytes: state.Bytes}
	for seq := state.FirstSeq; seq <= state.LastSeq && state.Messages > 0; seq++ {
		if slices.Contains(state.Deleted, seq) {
			continue
		}
		m, err := p.message(name, seq)
		if err != nil {
			return err
		}
		lines = append(lines, m.line)
		held.messages = append(held.messages, m)
		for _, life := range []time.Duration{m.ttl(), info.Config.MaxAge, info.Config.DuplicateWindow} {
			p.seen.timers.add(m.at, life, expiryLag)
		}
		if name == "S" {
			p.seen.of[m.subject] = seq
		}
		if seq == state.FirstSeq && !state.FirstTS.Equal(m.at) || seq == state.LastSeq && !state.LastTS.Equal(m.at) {
			lines = append(lines, "has another time than the stream says")
		}
	}
	if name != "T" && name != copyName {
		p.seen.stream = held
	}
	v["messages of "+name] = strings.Join(lines, "\n")
	// List the fields that are not compared. Times always differ between the servers. For an empty
	// stream, nats-server also reports varying values in the other fields below.
	gone := []string{"first_ts", "last_ts"}
	if state.Messages == 0 {
		gone = append(gone, "first_seq", "deleted", "num_deleted")
	}
	// Do not compare the byte counts of memory streams. Unlike nats-server, the edge counts them as
	// it does for file streams.
	if info.Config.Storage == "memory" || name == "T" { // nor those of stream T, whose messages hold timestamps of varying length
		gone = append(gone, "bytes")
	}
	v["state of "+name] = text(without(info.State, gone...))
	return nil
}

// message returns a stored message.
func (p *peer) message(stream string, seq uint64) (stored, error) {
	key := place(stream, seq)
	if m, known := p.seen.stored[key]; known {
		return m, nil
	}
	a := p.request("STREAM.MSG.GET."+stream, object{"seq": seq})
	if err := a.err(); err != nil {
		return stored{line: fmt.Sprintf("#%d: %v", seq, err), seq: seq}, nil
	}
	var got struct {
		Message struct {
			Subject    string
			Hdrs, Data []byte
			Time       time.Time
		}
	}
	if err := json.Unmarshal([]byte(text(a)), &got); err != nil {
		return stored{}, err
	}
	m := got.Message
	p.seen.stored[key] = stored{m.Subject, fmt.Sprintf("#%d %s %s, %d bytes", seq, m.Subject, rawHeaderText(m.Hdrs), len(m.Data)), m.Time, seq}
	return p.seen.stored[key], nil
}

// rawHeaderText returns a stored message's header with its lines sorted, because nats.go does not
// preserve their order.
func rawHeaderText(header []byte) string {
	var lines []string
	for line := range strings.Lines(string(header)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "NATS/1.0") && !strings.HasPrefix(line, "Nats-Time-Stamp:") {
			lines = append(lines, originIdentity.ReplaceAllString(line, "$1"))
		}
	}
	slices.Sort(lines)
	return "{" + strings.Join(lines, "; ") + "}"
}

func (p *peer) lookAtConsumers(v view, stream string) error {
	var list struct{ Consumers []answer }
	if err := p.ask("CONSUMER.LIST."+stream, nil, &list); err != nil {
		return err
	}
	for _, c := range list.Consumers {
		life, err := decode[struct {
			Created time.Time
			Config  struct {
				Inactive time.Duration `json:"inactive_threshold"`
			}
		}](c)
		if err != nil {
			return err
		}
		p.seen.timers.add(life.Created, life.Config.Inactive, inactiveLag)
		// Skip consumers without a durable name: the client library creates those for itself.
		if name, _ := c.part("config")["durable_name"].(string); name != "" && !copyConsumer.MatchString(name) {
			v["consumer "+name] = consumerState(c)
			v["configuration of "+name] = plain(c)
		}
	}
	return nil
}

func consumerState(info answer) string {
	state := object{}
	for _, k := range []string{"num_ack_pending", "num_redelivered", "num_waiting", "num_pending", "paused", "push_bound"} {
		state[k] = info[k]
	}
	state["delivered"] = info.part("delivered")["consumer_seq"]
	groups, _ := info["priority_groups"].([]any)
	for _, g := range groups {
		g, _ := g.(object)
		id, _ := g["pinned_client_id"].(string)
		state["group "+fmt.Sprint(g["group"])] = map[bool]string{true: "pinned", false: "not pinned"}[id != ""]
	}
	return text(state)
}

// unlike returns the name of the first part of the state in which two views differ.
func unlike(a, b view) (part string, differ bool) {
	both := maps.Clone(a)
	maps.Copy(both, b)
	for _, part := range slices.Sorted(maps.Keys(both)) {
		if a[part] != b[part] {
			return part, true
		}
	}
	return "", false
}
