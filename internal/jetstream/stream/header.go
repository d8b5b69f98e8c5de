package stream

import (
	"bytes"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
)

// Names of headers that a publish may carry (ADR-8, ADR-9, ADR-31, ADR-43).
const (
	HeaderMsgID           = "Nats-Msg-Id"
	HeaderExpectedStream  = "Nats-Expected-Stream"
	HeaderExpectedLastSeq = "Nats-Expected-Last-Sequence"
	HeaderExpectedSubjSeq = "Nats-Expected-Last-Subject-Sequence"
	HeaderExpectedSubject = "Nats-Expected-Last-Subject-Sequence-Subject"
	HeaderExpectedLastID  = "Nats-Expected-Last-Msg-Id"
	HeaderRollup          = "Nats-Rollup"
	HeaderTTL             = "Nats-TTL"
	HeaderIncr            = "Nats-Incr"
	HeaderBatchID         = "Nats-Batch-Id"
	HeaderSchedule        = "Nats-Schedule"
	HeaderScheduleNext    = "Nats-Schedule-Next"
	HeaderScheduler       = "Nats-Scheduler"
	HeaderStreamSource    = "Nats-Stream-Source"

	// HeaderCopiedBy lists the sources that have copied a copy, so that each notices a cycle. A hub would
	// remove a header that begins with "Petiole-".
	HeaderCopiedBy = "Nats-Copied-By"

	headerMarker = "Nats-Marker-Reason"
	headerKVOp   = "KV-Operation"
)

// headers holds the parsed JetStream headers of a publish.
type headers struct {
	msgID          string
	expectedStream string
	expectedLastID string
	expectedSubj   string // the subject whose last sequence subjSeq refers to
	expectedMsgs   string // see api.HeaderExpectedMsgs
	rollup         string
	lastSeq        uint64
	subjSeq        uint64
	hasLastSeq     bool
	hasSubjSeq     bool
	ttl            string
	scheduler      string     // the subject of a message schedule that the publisher asks to end
	scheduleNext   string     // "purge" if the message asks to end the schedule named in scheduler
	batch          bool       // the message has an atomic batch ID
	incr           string     // a counter's increment
	schedule       bool       // the message has a schedule's pattern
	sourced        bool       // the message names the stream from which it was copied
	refused        *api.Error // error for these three headers in a stream without counters and schedules
}

var (
	crlf       = []byte("\r\n")
	natsPrefix = []byte("Nats-")
)

// parseHeaders parses a header block. Lines that do not start with "Nats-" cost one comparison.
// Names are case-sensitive, as in nats-server. If a header appears twice, the first one counts.
func parseHeaders(block []byte) (h headers) {
	var seen uint16
	// once reports whether a header takes effect, which requires that it is the first of its name
	// and has a value.
	once := func(bit int, value string) bool {
		again := seen&(1<<bit) != 0
		seen |= 1 << bit
		return !again && value != ""
	}
	for len(block) > 0 {
		line := block
		if i := bytes.Index(block, crlf); i >= 0 {
			line, block = block[:i], block[i+2:]
		} else {
			block = nil
		}
		if !bytes.HasPrefix(line, natsPrefix) {
			continue
		}
		i := bytes.IndexByte(line, ':')
		if i < 0 {
			continue
		}
		value := string(bytes.TrimSpace(line[i+1:]))
		switch string(line[:i]) {
		case HeaderMsgID:
			if once(0, value) {
				h.msgID = value
			}
		case HeaderExpectedStream:
			if once(1, value) {
				h.expectedStream = value
			}
		case HeaderExpectedLastID:
			if once(2, value) {
				h.expectedLastID = value
			}
		case HeaderExpectedSubject:
			if once(3, value) {
				h.expectedSubj = value
			}
		case HeaderRollup:
			if once(4, value) {
				h.rollup = value
			}
		case HeaderExpectedLastSeq:
			if once(5, value) {
				h.lastSeq, h.hasLastSeq = parseSeq(value)
			}
		case HeaderExpectedSubjSeq:
			if once(6, value) {
				h.subjSeq, h.hasSubjSeq = parseSeq(value)
			}
		case HeaderScheduler:
			if once(7, value) {
				h.scheduler = value
			}
		case HeaderScheduleNext:
			if once(8, value) {
				h.scheduleNext = value
			}
		case HeaderTTL:
			if once(9, value) {
				h.ttl = value
			}
		case HeaderIncr:
			if once(10, value) {
				h.incr, h.refused = value, api.ErrMessageIncrDisabled
				if !isInteger(value) {
					h.refused = api.ErrMessageIncrInvalid
				}
			}
		case HeaderSchedule:
			if once(11, value) {
				h.schedule, h.refused = true, api.ErrMessageSchedulesDisabled
			}
		case HeaderBatchID:
			if once(12, value) {
				h.batch = true
			}
		case HeaderStreamSource:
			if once(13, value) {
				h.sourced, h.refused = true, api.ErrMessageSourceHdrNotAllowed
			}
		case api.HeaderExpectedMsgs:
			if once(14, value) {
				h.expectedMsgs = value
			}
		}
	}
	return h
}

// parseSeq parses an expected sequence. An invalid number yields a value that matches no sequence.
func parseSeq(s string) (uint64, bool) {
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return ^uint64(0), true
	}
	return v, true
}

// neverTTL is the time to live of a message that does not expire, not even by
// the stream's maximum age.
const neverTTL = time.Duration(-1)

// parseTTL parses a Nats-TTL value: "never", a duration, or whole seconds. The minimum is one
// second, and zero means no TTL.
func parseTTL(s string) (time.Duration, bool) {
	if strings.EqualFold(s, "never") {
		return neverTTL, true
	}
	if d, err := time.ParseDuration(s); err == nil && s != "0" {
		if d < time.Second {
			return 0, false
		}
		return d.Truncate(time.Second), true
	}
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0, false
	}
	return time.Duration(n) * time.Second, true
}

// headerTTL returns the time to live in a stored message's header block.
func headerTTL(block []byte) time.Duration {
	if !bytes.Contains(block, []byte(HeaderTTL)) {
		return 0
	}
	if h := parseHeaders(block); h.ttl != "" {
		if d, ok := parseTTL(h.ttl); ok {
			return d
		}
	}
	return 0
}

// isMarker reports whether a message is a delete or purge marker. When a marker expires, it must
// not be replaced by another one.
func isMarker(block []byte) bool {
	if _, ok := wire.HeaderValue(block, headerMarker); ok {
		return true
	}
	op, ok := wire.HeaderValue(block, headerKVOp)
	return ok && string(op) == "PURGE"
}

// IsControl reports whether a message is one of the server's delete markers, or defines a schedule.
func IsControl(block, data []byte) bool {
	has := func(key string) bool {
		_, ok := wire.HeaderValue(block, key)
		return ok
	}
	return len(data) == 0 && has(headerMarker) || has(HeaderSchedule) && has(headerScheduleTarget)
}

// rollsUp reports whether a header block requests a subject rollup.
func rollsUp(block []byte) bool {
	if !bytes.Contains(block, []byte(HeaderRollup)) {
		return false
	}
	v, _ := wire.HeaderValue(block, HeaderRollup)
	return string(v) == "sub"
}

// cancels reports whether a message on the subject on validly asks to end a schedule.
func (h *headers) cancels(on string) bool {
	return h.scheduleNext == nextPurge && h.scheduler != on && subject.Valid(h.scheduler) && !subject.HasWildcard(h.scheduler)
}

// schedules returns the error for a message with scheduler headers in a stream without schedules.
func (h *headers) schedules(on string) *api.Error {
	switch {
	case h.scheduler == "" && h.scheduleNext == "":
		return nil
	case !h.cancels(on):
		return api.ErrMessageSchedulesSchedulerInvalid
	}
	return api.ErrMessageSchedulesDisabled
}
