package main

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/storage"
)

// This file holds the predicates that the rules in meant.go use to recognize an intended difference
// between the edge and nats-server.

// snapshot is the state of one server at one moment.
type snapshot struct {
	view   view
	stream contents // the test stream S, or the key-value bucket's stream
	at     time.Time
}

// contents holds a stream's messages and its configuration.
type contents struct {
	config   streamConfig
	messages []stored
	last     uint64
	bytes    int
}

// streamConfig holds the settings of a stream that are needed to recognize intended differences and
// to predict the servers' timers.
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

// withinLimits reports whether the stream stays within all its configured limits.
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

// beyond returns the messages that are in c but not in other.
func (c contents) beyond(other contents) []stored {
	return slices.DeleteFunc(slices.Clone(c.messages), other.has)
}

// exceeds reports whether c holds all messages of other plus some extra ones, and the predicate ok
// is true for each extra message.
func (c contents) exceeds(other contents, ok func(stored) bool) bool {
	extra := c.beyond(other)
	return len(extra) > 0 && len(other.beyond(c)) == 0 && len(slices.DeleteFunc(extra, ok)) == 0
}

// keepsOldest reports whether the edge's stream stays within its limits, and differs from
// nats-server's only by also holding some older messages.
func (d *difference) keepsOldest() bool {
	edge, nats := d.ofEdge.stream, d.ofNats.stream
	return edge.limited() && edge.withinLimits() &&
		edge.exceeds(nats, func(m stored) bool { return len(nats.messages) == 0 || m.seq < nats.messages[0].seq })
}

// sameMessages reports whether the test stream has the same messages on both servers.
func (d *difference) sameMessages() bool {
	return d.ofEdge.view["messages of S"] == d.ofNats.view["messages of S"]
}

// removed reports whether the step removed messages from the test stream, and both servers removed
// the same ones.
func (d *difference) removed() bool {
	return d.sameMessages() && len(d.was.stream.beyond(d.ofEdge.stream)) > 0
}

// durableMirror reports whether the copy is a filtered mirror with a durable consumer, and the edge's
// has all its messages. Only work-queue and interest streams give a mirror a durable consumer.
func (d *difference) durableMirror() bool {
	return d.behind(re(`^stream .*"mirror":{[^}]*"(filter_subject|subject_transforms)"`)) &&
		d.ofEdge.stream.config.Retention != "limits" && d.ofEdge.view["lag of "+copyName] == ""
}

// mirrorSkipped reports whether the step moved only nats-server's mirror forward, and only over
// sequences of the test stream that hold no message for the mirror.
func (d *difference) mirrorSkipped() bool {
	return d.durableMirror() && d.edge == d.was.view[d.part] &&
		lastSeq(d.edge) < lastSeq(d.nats) && lastSeq(d.nats) <= d.ofEdge.stream.last
}

// mirrorSkippedRemoved reports whether the step moved only the edge's mirror forward, and only over
// sequences before the test stream's first message.
func (d *difference) mirrorSkippedRemoved() bool {
	origin := d.ofEdge.stream
	removed := origin.last
	if len(origin.messages) > 0 {
		removed = origin.messages[0].seq - 1
	}
	return d.durableMirror() && d.nats == d.was.view[d.part] && lastSeq(d.nats) < lastSeq(d.edge) && lastSeq(d.edge) <= removed
}

// lastSeq returns the last sequence in a stream's state.
func lastSeq(state string) uint64 {
	n, _ := fields(state)["last_seq"].(float64)
	return uint64(n)
}

// keepsBeforeStart reports whether the edge's work-queue or interest stream differs from
// nats-server's only by keeping messages that lie before the start sequence of its copy.
func (d *difference) keepsBeforeStart() bool {
	start := re(`(?m)^stream .*"(?:mirror|sources)":.*"opt_start_seq":(\d+)`).FindStringSubmatch(printCase(d.before))
	if start == nil || d.ofEdge.stream.config.Retention == "limits" {
		return false
	}
	first, _ := strconv.ParseUint(start[1], 10, 64) // 0 after an error, which matches no message
	return d.ofEdge.stream.exceeds(d.ofNats.stream, func(m stored) bool { return m.seq < first })
}

// overdue reports whether a message that nats-server holds has outlived its lifetime.
func (d *difference) overdue(m stored) bool {
	over := func(life time.Duration) bool { return life > 0 && m.at.Add(life).Before(d.ofNats.at) }
	return !neverExpires(m) && (over(m.ttl()) || over(d.ofNats.stream.config.MaxAge))
}

func neverExpires(m stored) bool { return strings.Contains(m.line, "Nats-TTL: never") }

func isMarker(m stored) bool { return strings.Contains(m.line, "Nats-Marker-Reason") }

// behind reports whether the regular expression r matches one of the steps before the step at which
// the servers differed.
func (d *difference) behind(r *regexp.Regexp) bool {
	return slices.ContainsFunc(d.before, func(s step) bool { return r.MatchString(s.String()) })
}

// met reports whether the regular expression r matches the step at which the servers differed, or
// an earlier step.
func (d *difference) met(r *regexp.Regexp) bool {
	return r.MatchString(d.after.String()) || d.behind(r)
}

// forgottenID reports whether the step's message has a header with the given name that refers to a
// message ID that a server may have forgotten. That is an ID that was published before a restart,
// and whose message is gone or has left the duplicate window.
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

// published returns the step at which the servers differed, as text. If the step is part of an
// atomic batch, the text includes the batch's earlier steps.
func (d *difference) published() string {
	parts := slices.DeleteFunc(slices.Clone(d.before), func(s step) bool {
		return s.verb != "batch" || s.args["id"] != d.after.args["id"]
	})
	return printCase(append(parts, d.after))
}

// replaces reports whether the step publishes a message that replaces stored ones: a roll-up, or a
// message to a subject that has reached its per-subject limit.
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
			return true // assume a replacement, because with a subject transform the step does not show under which subject its message is stored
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

// consumer returns the name of the consumer whose state differs between the servers, or else of the
// consumer that the step names.
func (d *difference) consumer() string {
	if found := consumerPart.FindStringSubmatch(d.part); found != nil {
		return found[1]
	}
	name, _ := d.after.args["name"].(string)
	return name
}

// life returns the steps that named the differing consumer, since that consumer was last removed.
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

// filters returns the subject filters that the differing consumer has had, oldest first.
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

// count returns the value of the numeric JSON field named key in the state of a consumer.
func (s snapshot) count(consumer, key string) float64 {
	n, _ := fields(s.view["consumer "+consumer])[key].(float64)
	return n
}

// lead returns by how much a numeric field of the consumer's state is higher on the edge than on
// nats-server.
func (d *difference) lead(key string) float64 {
	return d.ofEdge.count(d.consumer(), key) - d.ofNats.count(d.consumer(), key)
}

// only reports whether the values of both servers are JSON objects that are equal except for the
// given keys.
func (d *difference) only(keys ...string) bool {
	edge, nats := fields(d.edge), fields(d.nats)
	return edge != nil && nats != nil && text(without(edge, keys...)) == text(without(nats, keys...))
}

// fields parses s as a JSON object. It returns nil if s is not one.
func fields(s string) (o object) {
	if json.Unmarshal([]byte(s), &o) != nil {
		return nil
	}
	return o
}

// numeric returns the number in args[key], or 0 if there is none.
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

// released reports whether the consumer is further along on the edge than on nats-server. Either it
// has delivered more messages, or it has fewer unacknowledged messages, redeliveries or waiting
// requests.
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

// countsUndelivered reports whether a change of the consumer's filter explains why num_pending is
// higher on the edge. The excess must be no more than the number of messages that match the new
// filter but not the old one.
func (d *difference) countsUndelivered() bool {
	name := d.consumer()
	gained := contents{messages: d.ofEdge.selected(name)}.beyond(contents{messages: d.was.selected(name)})
	return d.lead("num_pending") <= float64(len(gained))
}

// redeliveriesPermuted reports whether the servers' deliveries differ only in the order of
// redelivered messages.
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

// tooLarge reports whether nats-server has ended a pull request of the consumer because a message
// exceeded the request's max_bytes.
func (d *difference) tooLarge() bool {
	for part, came := range d.ofNats.view {
		if strings.HasPrefix(part, "what came to pull."+d.consumer()+".") && strings.Contains(came, "Exceeds MaxBytes") {
			return true
		}
	}
	return false
}
