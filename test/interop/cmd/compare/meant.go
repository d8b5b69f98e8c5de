package main

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"time"
)

// meantDifference is a rule that recognizes an intended difference between the edge and
// nats-server. The README.md of test/interop explains each rule under its name, and a case in
// testdata/cases demonstrates it. A rule checks both the cause of the difference and which server
// shows which value, so that it does not hide a similar fault.
type meantDifference struct {
	name string
	// Each of these patterns must match if it is set. The pattern step is matched against the text
	// of the step at which the servers differ, and behind against an earlier step. The pattern part
	// is matched against the name of the part of the state that differs. The patterns edge and nats
	// are matched against that part's value on each server.
	step, behind, part, edge, nats *regexp.Regexp
	// life is a pattern that must match the text of all steps that named the differing consumer,
	// joined by newlines.
	life *regexp.Regexp
	// only, if set, requires that both servers' values are JSON objects that differ in no keys but
	// these.
	only []string
	// also, if set, is a further condition that the difference must meet.
	also func(*difference) bool
	// rare is set if nats-server shows the difference only sometimes, so that no test case can
	// reproduce it.
	rare bool
}

func (m *meantDifference) covers(d *difference) bool {
	matches := func(r *regexp.Regexp, s string) bool { return r == nil || r.MatchString(s) }
	return matches(m.step, d.after.String()) && matches(m.part, d.part) && matches(m.edge, d.edge) && matches(m.nats, d.nats) &&
		(m.behind == nil || d.behind(m.behind)) &&
		matches(m.life, printCase(d.life())) &&
		(m.only == nil || d.only(m.only...)) &&
		(m.also == nil || m.also(d))
}

var (
	re             = regexp.MustCompile
	aRefusal       = re(`error \d+`)
	aConfig        = re(`^{`)
	aRestart       = re(`^restart`)
	anAnswer       = re(`^answer$`)
	aRemoval       = re(`^(delete|purge)`)
	ofStream       = re(`^(messages of S|consumer )`) // includes consumers, because their counts depend on the stream's messages
	lastPerSubject = re(`"last_per_subject"`)
)

var meantDifferences = slices.Concat(meantOfPublishing, meantOfStreams, meantOfConsumers)

var meantOfPublishing = []meantDifference{
	// If a request has several mistakes, each server may refuse it for a different one. This rule
	// accepts that for publishes. For other requests, [pair.severalReasons] verifies that this is
	// the cause.
	{name: "several-reasons", step: re(`^(publish .*"header":\["[^"]*",|batch)`), part: anAnswer, edge: aRefusal, nats: aRefusal},
	{name: "several-reasons", part: anAnswer, edge: re(`error 10077`), nats: re(`error 10077`)},
	{
		name: "ids-after-restart", edge: re(`"duplicate":true|error 10201`),
		also: func(d *difference) bool { return d.forgottenID("Nats-Msg-Id") },
	},
	{
		name: "ids-after-restart", nats: re(`error 10070`),
		also: func(d *difference) bool { return d.forgottenID("Nats-Expected-Last-Msg-Id") },
	},
	// After a restart, both servers refuse a publish with a wrong expected last message ID, but
	// only the edge's error names the actual last ID.
	{name: "ids-after-restart", behind: aRestart, edge: re(`error 10070`), nats: re(`error 10070: wrong last msg ID: $`)},
	{
		name: "room-by-replacing", step: re(`^(publish|batch|key) `), nats: re(`(error |err_code=)10077`),
		also: func(d *difference) bool { return !refused(d.edge) && d.replaces() },
	},
	{
		name: "room-for-roll-ups", step: re(`^(publish|batch) `), part: ofStream,
		also: func(d *difference) bool { return d.replaces() && d.keepsOldest() },
	},
	{name: "room-for-roll-ups", step: re(`^edit .*"max_msgs_per_subject"`), part: ofStream, also: (*difference).keepsOldest},
	{name: "closed-too-large", step: re(`^batch .*"commit":"eob"`), behind: re(`"max_msg_size"`), edge: re(`error 10054`), nats: aConfig},
	{name: "batch-unanswered", step: re(`^batch `), edge: re(`error 10077`), nats: re(`timeout`)},
	{
		name: "batch-half-stored", step: re(`^batch `), behind: re(`"discard_new_per_subject":true`), part: ofStream,
		also: func(d *difference) bool {
			was := d.was.stream
			sent, _ := d.after.args["messages"].([]any)
			return d.ofEdge.stream.last == was.last && d.ofNats.stream.last < was.last+uint64(len(sent)) &&
				d.ofNats.stream.exceeds(d.ofEdge.stream, func(m stored) bool { return m.seq > was.last })
		},
	},
	{
		name: "expected-in-batch", step: re(`^batch `), edge: re(`error 10071`), nats: aConfig,
		also: func(d *difference) bool { return re(`Sequence-Subject: [^"]*[*>]`).MatchString(d.published()) },
	},
}

var meantOfStreams = []meantDifference{
	{name: "delete-missing", step: re(`^(delete|request .*MSG.DELETE)`), edge: re(`error 10043`), nats: re(`error 10057`)},
	{
		name: "never-expires", step: aRestart, part: ofStream,
		also: func(d *difference) bool {
			return d.ofEdge.stream.config.MaxAge > 0 && d.ofEdge.stream.exceeds(d.ofNats.stream, neverExpires)
		},
	},
	{
		name: "late-expiry", part: ofStream, rare: true,
		also: func(d *difference) bool {
			edge, nats := d.ofEdge.stream, d.ofNats.stream
			edge.messages = slices.DeleteFunc(slices.Clone(edge.messages), func(m stored) bool { return isMarker(m) && m.seq > nats.last })
			return nats.exceeds(edge, d.overdue)
		},
	},
	{
		name: "marker-in-place", part: ofStream,
		also: func(d *difference) bool {
			return d.ofEdge.stream.config.MarkerTTL > 0 && d.ofEdge.stream.last > d.was.stream.last && d.keepsOldest()
		},
	},
	{ // The oldest message expires during the step, and only the edge stores a delete marker for it.
		name: "marker-in-place", part: re(`^(state|messages) of S`),
		also: func(d *difference) bool {
			was, edge, nats := d.was.stream, d.ofEdge.stream, d.ofNats.stream
			differing := slices.DeleteFunc(slices.Concat(edge.beyond(nats), nats.beyond(edge)), isMarker)
			return was.config.MarkerTTL > 0 && was.config.MaxMsgs > 0 && len(was.messages) == was.config.MaxMsgs &&
				d.overdue(was.messages[0]) && nats.last > was.last && edge.last == nats.last+1 && len(differing) == 0
		},
	},
	{
		name: "retention-edited", part: ofStream,
		also: func(d *difference) bool {
			edited := d.was.stream.config.Retention == "limits" ||
				d.behind(re(`^edit .*"retention":"interest"`)) && d.behind(re(`"ack_policy":"none"`))
			return edited && d.ofEdge.stream.config.Retention == "interest" && d.sameConsumers() &&
				d.ofNats.stream.exceeds(d.ofEdge.stream, func(stored) bool { return true })
		},
	},
	{
		name: "purged-for-good", step: re(`^purge .*"keep"`), part: ofStream, behind: aRemoval, rare: true,
		also: func(d *difference) bool {
			return uint64(len(d.ofEdge.stream.messages)) >= numeric(d.after.args, "keep") &&
				d.ofNats.stream.exceeds(d.ofEdge.stream, func(m stored) bool { return m.seq < d.was.stream.last })
		},
	},
	{
		name: "up-to-the-future", step: re(`^direct .*"multi_last"`), nats: re(`Status: 404`),
		also: func(d *difference) bool {
			body, _ := d.after.args["body"].(object)
			return numeric(body, "up_to_seq") > d.was.stream.last
		},
	},
	{
		name: "last-deleted", step: re(`^(direct|get) .*"last_by_subj":">"`), edge: re(`Nats-Sequence|"seq"|^{}`), nats: re(`404|10037`),
		also: func(d *difference) bool {
			s := d.was.stream
			return len(s.messages) > 0 && s.messages[len(s.messages)-1].seq < s.last
		},
	},
	{name: "first-sequence-edited", step: re(`^edit`), part: anAnswer, only: []string{"first_seq"}},
	{
		name: "first-sequence-edited", step: re(`^stream`), behind: re(`^(stream|edit) .*"first_seq"`),
		also: func(d *difference) bool {
			return d.behind(re(`^edit`)) && strings.Contains(d.edge+d.nats, "error 10058")
		},
	},
	{
		name: "no-document", step: re(`^request .*(PURGE|PAUSE|CREATE)`), edge: re(`error 10025`),
		also: func(d *difference) bool {
			raw, _ := d.after.args["raw"].(string)
			return raw != "" && (raw[0] != '{' || !json.Valid([]byte(raw)))
		},
	},
	{name: "no-document", step: re(`^request {"raw":"",.*CREATE`), edge: re(`error 10025`), nats: re(`error 10056`)},
	{name: "republish-nowhere", step: re(`^(stream|edit) .*"republish":{(}|"dest":"(s\.|"))`), edge: re(`error 10052: .*republish`)},
	{
		name: "sealed-edited", step: re(`^edit`), edge: aRefusal, behind: aRestart, rare: true,
		also: func(d *difference) bool { return d.was.stream.config.Sealed },
	},
	{name: "cycle", step: re(`^edit .*"subjects"`), behind: re(`"deliver_subject"`), edge: re(`error 10081`)},
	{
		name: "mirror-skips-ahead", step: aRestart, behind: re(`^purge`), part: re(`^state of ` + copyName + `$`),
		only: []string{"last_seq"}, also: (*difference).mirrorSkipped,
	},
	{
		name: "mirror-skips-removed", rare: true, step: aRestart, part: re(`^state of ` + copyName + `$`),
		only: []string{"last_seq"}, also: (*difference).mirrorSkippedRemoved,
	},
	{name: "before-the-start", step: aRestart, part: re(`^messages of S$`), also: (*difference).keepsBeforeStart},
	{name: "before-the-start", behind: aRestart, part: re(`^messages of S$`), also: (*difference).keepsBeforeStart},
}

var meantOfConsumers = []meantDifference{
	{
		name: "edit-after-restart", step: re(`^consumer `), part: anAnswer, edge: aConfig, behind: aRestart,
		// This rule excuses only the responses. The consumers' configurations are still compared
		// after the step.
		nats: aConfig, life: re(`(?s)consumer .*\nconsumer `),
	},
	{name: "generated-name", step: re(`^request .*CONSUMER`), edge: re(`"name":"` + generated + `"`), only: []string{"name"}},
	{
		name: "stays-durable", step: re(`^request .*CONSUMER`), edge: re(`"durable_name"`), nats: re(`^({|$)`),
		also: func(d *difference) bool {
			name, _ := fields(d.edge)["durable_name"].(string)
			return d.was.view["consumer "+name] != "" && !strings.Contains(d.nats, `"durable_name"`)
		},
	},
	{name: "too-large-waits", part: consumerPart, life: lastPerSubject, also: (*difference).tooLarge},
	{
		name: "filter-removed", part: re(`^(consumer|what came to|answer)`),
		also: func(d *difference) bool {
			had := d.filters()
			return len(had) > 1 && had[len(had)-1] == noFilter && d.lead("delivered") >= 0
		},
	},
	{
		name: "filter-widened", step: re(`^consumer `), part: consumerPart, life: re(`\n(pull|ack .*NXT)|"deliver_subject"`), only: []string{"num_pending"},
		also: func(d *difference) bool {
			return len(d.filters()) > 1 && d.lead("num_pending") > 0 && d.countsUndelivered()
		},
	},
	{
		name: "last-per-subject-narrowed", part: consumerPart, life: lastPerSubject,
		also: func(d *difference) bool { return len(d.filters()) > 1 },
	},
	{
		name: "filter-narrowed", step: re(`^consumer `), part: consumerPart,
		also: func(d *difference) bool { return len(d.filters()) > 1 && d.released() },
	},
	{
		name: "purge-of-pending", step: aRemoval, part: consumerPart,
		also: func(d *difference) bool { return d.removed() && d.released() },
	},
	{ // A stream limit or another consumer's acknowledgement removes a message that this consumer has pending, and that its changed filter excludes.
		name: "purge-of-pending", step: re(`^(publish|batch|edit|ack) `), part: consumerPart,
		also: func(d *difference) bool { return len(d.filters()) > 1 && d.removed() && d.released() },
	},
	{name: "purge-of-pending", step: aRestart, part: consumerPart, behind: aRemoval, also: (*difference).released},
	{
		name: "pending-after-purge", step: re(`^purge|STREAM\.PURGE`), part: consumerPart, life: lastPerSubject,
		only: []string{"num_pending"}, rare: true,
	},
	{
		name: "pending-after-purge", step: re(`^purge|STREAM\.PURGE`), part: consumerPart,
		only: []string{"num_pending"}, also: (*difference).countsSurvivors,
	},
	{
		name: "order-of-naks", part: re(`^what came to pull`), life: re(`(?s)"priority_policy".*"-NAK".*"-NAK"`),
		also: (*difference).redeliveriesPermuted, rare: true,
	},
	{
		name: "reset-to-floor", step: re(`^reset`), edge: re(`^next is`), nats: re(`^next is`),
		also: func(d *difference) bool {
			lower := len(d.edge) < len(d.nats) || len(d.edge) == len(d.nats) && d.edge < d.nats
			return numeric(d.after.args, "seq") == 0 && lower
		},
	},
	{
		name: "flow-heartbeat", step: re(`^consumer .*"ack_policy":"flow_control".*"idle_heartbeat"`), part: re(`^(answer|configuration of)`),
		edge: re(`"idle_heartbeat":1000000000\b`), nats: re(`"idle_heartbeat"|heart ?beat`),
		also: func(d *difference) bool { return numeric(d.after.args, "idle_heartbeat") != uint64(time.Second) },
	},
	{name: "reset-missing", step: re(`^reset `), edge: re(`error 10014`), nats: re(`timeout`)},
	{
		name: "start-by-time", step: re(`^consumer .*"by_start_time"`), part: consumerPart, life: re(`"by_start_time"`),
		also: func(d *difference) bool {
			return d.met(re(`"retention":"interest"|"filter_subjects"`)) && d.lead("num_pending")+d.lead("delivered") > 0
		},
	},
}

// meant reports whether a difference between the servers matches a rule for an intended difference.
// If so, it counts the match in p.passed.
func (p *pair) meant(d *difference) bool {
	for i := range meantDifferences {
		if m := &meantDifferences[i]; m.covers(d) {
			p.passed[m.name]++
			p.trace("  meant: %s\n%s\n", m.name, d)
			return true
		}
	}
	return false
}
