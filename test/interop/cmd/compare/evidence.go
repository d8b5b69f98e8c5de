package main

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"time"

	"petiole/storage"
)

// This file holds the predicates with which the rules in meant.go recognize an intended difference.

// snapshot is the state of one server at one moment.
type snapshot struct {
	view   view
	stream contents // the test stream S, or the key-value bucket's stream
	at     time.Time
}

// contents is a stream with its settings.
type contents struct {
	config   streamConfig
	messages []stored
	last     uint64
	bytes    int
}

// streamConfig is the part of a stream's configuration that rules and timers need.
type streamConfig struct {
	Storage, Retention string
	Sealed             bool
	MaxMsgs            int           `json:"max_msgs"`
	MaxBytes           int           `json:"max_bytes"`
	MaxPerSubject      int           `json:"max_msgs_per_subject"`
	MaxAge             time.Duration `json:"max_age"`
	DuplicateWindow    time.Duration `json:"duplicate_window"`
	MarkerTTL          time.Duration `json:"subject_delete_marker_ttl"`
	Transform          object        `json:"subject_transform"`
}

// limited reports whether the stream has a limit on its size.
func (c contents) limited() bool { return c.config.MaxMsgs > 0 || c.config.MaxBytes > 0 }

// withinLimits reports whether the stream keeps all its limits.
func (c contents) withinLimits() bool {
	over := func(n, limit int) bool { return limit > 0 && n > limit }
	count := map[string]int{}
	for _, m := range c.messages {
		if count[m.subject]++; over(count[m.subject], c.config.MaxPerSubject) {
			return false
		}
	}
	return !over(len(c.messages), c.config.MaxMsgs) && !over(c.bytes, c.config.MaxBytes)
}

// has reports whether the stream holds the message.
func (c contents) has(m stored) bool {
	return slices.ContainsFunc(c.messages, func(x stored) bool { return x.line == m.line })
}

// beyond returns the messages that c holds and other lacks.
func (c contents) beyond(other contents) []stored {
	return slices.DeleteFunc(slices.Clone(c.messages), other.has)
}

// exceeds reports whether c holds all messages of other and some more, and ok returns true for each
// extra message.
func (c contents) exceeds(other contents, ok func(stored) bool) bool {
	extra := c.beyond(other)
	return len(extra) > 0 && len(other.beyond(c)) == 0 && len(slices.DeleteFunc(extra, ok)) == 0
}

// keepsOldest reports whether the edge keeps its limits and differs only in holding older
// messages than nats-server.
func (d *difference) keepsOldest() bool {
	edge, nats := d.ofEdge.stream, d.ofNats.stream
	return edge.limited() && edge.withinLimits() &&
		edge.exceeds(nats, func(m stored) bool { return len(nats.messages) == 0 || m.seq < nats.messages[0].seq })
}

// sameMessages reports whether both servers store the same.
func (d *difference) sameMessages() bool {
	return d.ofEdge.view["messages of S"] == d.ofNats.view["messages of S"]
}

// removed reports whether the step removed messages, the same on both servers.
func (d *difference) removed() bool {
	return d.sameMessages() && len(d.was.stream.beyond(d.ofEdge.stream)) > 0
}

// overdue reports whether a message that nats-server holds has outlived its lifetime.
func (d *difference) overdue(m stored) bool {
	over := func(life time.Duration) bool { return life > 0 && m.at.Add(life).Before(d.ofNats.at) }
	return !neverExpires(m) && (over(m.ttl()) || over(d.ofNats.stream.config.MaxAge))
}

func neverExpires(m stored) bool { return strings.Contains(m.line, "Nats-TTL: never") }

func isMarker(m stored) bool { return strings.Contains(m.line, "Nats-Marker-Reason") }

// behind reports whether an earlier step matches r.
func (d *difference) behind(r *regexp.Regexp) bool {
	return slices.ContainsFunc(d.before, func(s step) bool { return r.MatchString(s.String()) })
}

// met reports whether the step that differed, or an earlier one, matches r.
func (d *difference) met(r *regexp.Regexp) bool {
	return r.MatchString(d.after.String()) || d.behind(r)
}

// forgottenID reports whether the header of the step names an id that was published before
// a restart and whose message is gone.
func (d *difference) forgottenID(header string) bool {
	for _, found := range re(`"`+header+`: ([^"]+)"`).FindAllStringSubmatch(d.after.String(), -1) {
		id := `Nats-Msg-Id: ` + regexp.QuoteMeta(found[1])
		kept := slices.ContainsFunc(d.was.stream.messages, func(m stored) bool {
			return re(id+`[;}]`).MatchString(m.line) && d.was.at.Sub(m.at) < d.was.stream.config.DuplicateWindow
		})
		if !kept && re(`(?s)`+id+`".*\nrestart`).MatchString(printCase(d.before)) {
			return true
		}
	}
	return false
}

// published returns the step as text, with the earlier parts of its batch.
func (d *difference) published() string {
	parts := slices.DeleteFunc(slices.Clone(d.before), func(s step) bool {
		return s.verb != "batch" || s.args["id"] != d.after.args["id"]
	})
	return printCase(append(parts, d.after))
}

// replaces reports whether the step publishes a roll-up, or to a subject that is at its limit.
func (d *difference) replaces() bool {
	sent, s := d.published(), d.was.stream
	if strings.Contains(sent, "Nats-Rollup") || d.after.args["do"] == "purge" {
		return true
	}
	if s.config.MaxPerSubject <= 0 {
		return false
	}
	count := map[string]int{}
	for _, m := range s.messages {
		count[strings.TrimPrefix(m.subject, "$KV.B.")]++
		if s.config.Transform != nil && count[m.subject] >= s.config.MaxPerSubject {
			return true // the step does not say where its message is stored
		}
	}
	for _, to := range re(`"(?:to|key)":\[?"([^"]*)"`).FindAllStringSubmatch(sent, -1) {
		if count[to[1]]++; count[to[1]] > s.config.MaxPerSubject {
			return true
		}
	}
	return false
}

var consumerPart = re(`^(?:consumer |what came to pu(?:ll|sh)\.)([^.]+)`)

// consumer returns the name of the consumer that differs, or else the one in the step.
func (d *difference) consumer() string {
	if found := consumerPart.FindStringSubmatch(d.part); found != nil {
		return found[1]
	}
	name, _ := d.after.args["name"].(string)
	return name
}

// life returns the steps that named the consumer since it was last removed.
func (d *difference) life() (steps []step) {
	for _, s := range append(slices.Clone(d.before), d.after) {
		if s.args["name"] != d.consumer() {
			continue
		}
		if steps = append(steps, s); s.verb == "remove" {
			steps = nil
		}
	}
	return steps
}

// filters returns the filters that the consumer has had, in order.
func (d *difference) filters() (had []string) {
	for _, s := range d.life() {
		if s.verb == "consumer" {
			had = append(had, text(s.args["filter_subject"])+text(s.args["filter_subjects"]))
		}
	}
	return slices.Compact(had)
}

// noFilter is the value that difference.filters returns for a consumer without a filter.
const noFilter = "nullnull"

// count returns the numeric field key from the state of a consumer.
func (s snapshot) count(consumer, key string) float64 {
	n, _ := fields(s.view["consumer "+consumer])[key].(float64)
	return n
}

// lead returns by how much a numeric field of the consumer's state is higher on the edge than on
// nats-server.
func (d *difference) lead(key string) float64 {
	return d.ofEdge.count(d.consumer(), key) - d.ofNats.count(d.consumer(), key)
}

// only reports whether both sides are JSON objects that differ in no other keys.
func (d *difference) only(keys ...string) bool {
	edge, nats := fields(d.edge), fields(d.nats)
	return edge != nil && nats != nil && text(without(edge, keys...)) == text(without(nats, keys...))
}

// fields returns the JSON object in s, or nil.
func fields(s string) (o object) {
	if json.Unmarshal([]byte(s), &o) != nil {
		return nil
	}
	return o
}

// numeric returns a numeric argument, or 0.
func numeric(args object, key string) uint64 {
	n, _ := args[key].(json.Number)
	i, _ := n.Int64()
	return uint64(max(i, 0))
}

// sameConsumers reports whether all consumers have the same state on both servers.
func (d *difference) sameConsumers() bool {
	for part, state := range d.ofEdge.view {
		if consumerPart.MatchString(part) && state != d.ofNats.view[part] {
			return false
		}
	}
	return true
}

// released reports whether the edge's consumer has stopped waiting for a message, or has
// gone on, where nats-server's has not.
func (d *difference) released() bool {
	return d.lead("delivered") > 0 ||
		d.lead("delivered") == 0 && (d.lead("num_ack_pending") < 0 || d.lead("num_redelivered") < 0 || d.lead("num_waiting") < 0)
}

// selected returns the stored messages that match a consumer's filters.
func (s snapshot) selected(consumer string) []stored {
	c, err := decode[struct {
		Filter  string   `json:"filter_subject"`
		Filters []string `json:"filter_subjects"`
	}](fields(s.view["configuration of "+consumer]))
	if err != nil {
		return nil
	}
	if len(c.Filters) == 0 {
		c.Filters = []string{cmp.Or(c.Filter, ">")}
	}
	return slices.DeleteFunc(slices.Clone(s.stream.messages), func(m stored) bool {
		return !storage.Filter{Patterns: c.Filters}.Match(m.subject)
	})
}

// countsSurvivors reports whether the edge's num_pending is the number of messages that
// were pending before the step and are still stored.
func (d *difference) countsSurvivors() bool {
	name := d.consumer()
	pending, survivors := d.was.count(name, "num_pending"), 0.0
	for _, m := range slices.Backward(d.was.selected(name)) {
		if pending--; pending >= 0 && d.ofEdge.stream.has(m) {
			survivors++
		}
	}
	return d.ofEdge.count(name, "num_pending") == survivors
}

// countsUndelivered reports whether the messages that only the new filter selects explain
// the edge's higher num_pending.
func (d *difference) countsUndelivered() bool {
	name := d.consumer()
	gained := contents{messages: d.ofEdge.selected(name)}.beyond(contents{messages: d.was.selected(name)})
	return d.lead("num_pending") <= float64(len(gained))
}

// deletedBeforeFirst reports whether the lists of deleted sequences agree from first_seq on,
// and the edge lists no others.
func (d *difference) deletedBeforeFirst() bool {
	var edge, nats struct {
		First   uint64 `json:"first_seq"`
		Count   int    `json:"num_deleted"`
		Deleted []uint64
	}
	if json.Unmarshal([]byte(d.edge), &edge) != nil || json.Unmarshal([]byte(d.nats), &nats) != nil {
		return false
	}
	inside := slices.DeleteFunc(nats.Deleted, func(seq uint64) bool { return seq < nats.First })
	return slices.Equal(edge.Deleted, inside) && edge.Count == len(inside)
}

// heeded reports whether the edge acted on a client's acknowledgement where nats-server did not.
func (d *difference) heeded() bool {
	return d.released() || d.lead("num_redelivered") > 0 || len(d.ofEdge.view["notices"]) > len(d.ofNats.view["notices"])
}

// redeliveriesPermuted reports whether the deliveries differ only in the order of repeated ones.
func (d *difference) redeliveriesPermuted() bool {
	unordered := func(came string) []string {
		lines := strings.Split(came, "\n")
		for i, line := range lines {
			if !strings.Contains(line, "delivery 1,") {
				lines[i] = re(`, as \d+`).ReplaceAllString(line, "")
			}
		}
		return slices.Sorted(slices.Values(lines))
	}
	return slices.Equal(unordered(d.edge), unordered(d.nats))
}

// tooLarge reports whether a pull request of the consumer has ended at its max_bytes.
func (d *difference) tooLarge() bool {
	for part, came := range d.ofNats.view {
		if strings.HasPrefix(part, "what came to pull."+d.consumer()+".") && strings.Contains(came, "Exceeds MaxBytes") {
			return true
		}
	}
	return false
}
