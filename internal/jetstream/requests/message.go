package requests

import (
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Headers that identify a stored message (ADR-31).
const (
	HeaderStream     = "Nats-Stream"
	HeaderSubject    = "Nats-Subject"
	HeaderSequence   = "Nats-Sequence"
	HeaderTime       = "Nats-Time-Stamp"
	HeaderNumPending = "Nats-Num-Pending"
	HeaderLastSeq    = "Nats-Last-Sequence"
	HeaderUpToSeq    = "Nats-UpTo-Sequence"
)

// CheckMsgGet rejects a STREAM.MSG.GET that does not select exactly one message.
func CheckMsgGet(req *api.MsgGetRequest) error {
	if req.Batch > 0 || req.MaxBytes > 0 || len(req.MultiLastFor) > 0 ||
		req.Seq > 0 && (req.LastFor != "" || req.StartTime != nil) ||
		req.Seq == 0 && req.LastFor == "" && req.NextFor == "" && req.StartTime == nil ||
		req.LastFor != "" && (req.NextFor != "" || req.StartTime != nil) {
		return api.ErrBadRequest
	}
	return nil
}

// CheckPurge rejects a STREAM.PURGE with conflicting options or an invalid filter.
func CheckPurge(req *api.StreamPurgeRequest) error {
	if req.Sequence > 0 && req.Keep > 0 || req.Subject != "" && !subject.Valid(req.Subject) {
		return api.ErrBadRequest
	}
	return nil
}

// Status is a response that consists of only a status line.
type Status struct {
	Code int
	Text string
}

// Error statuses of DIRECT.GET.
var (
	statusLevel     = &Status{412, "Required Api Level"}
	statusMalformed = &Status{408, "Malformed Request"}
	statusEmpty     = &Status{408, "Empty Request"}
	statusBad       = &Status{408, "Bad Request"}
)

// DirectGet parses a DIRECT.GET.<stream>[.<subject>] request. If bySubject is set, the request has
// the optional <subject>, which is passed in last. It then asks for that subject's last message,
// and the body must not select anything else.
func DirectGet(last string, bySubject bool, header, body []byte) (*api.MsgGetRequest, *Status) {
	if !SupportsLevel(header) {
		return nil, statusLevel
	}
	var req api.MsgGetRequest
	if len(body) > 0 && json.Unmarshal(body, &req) != nil {
		return nil, statusMalformed
	}
	if bySubject {
		if req.Seq > 0 || req.LastFor != "" || req.NextFor != "" || len(req.MultiLastFor) > 0 || req.Batch != 0 ||
			req.StartTime != nil || req.UpToSeq > 0 || req.UpToTime != nil {
			return nil, statusBad
		}
		req.LastFor = last
	}
	multi := len(req.MultiLastFor) > 0
	switch {
	case req.Seq == 0 && req.LastFor == "" && req.NextFor == "" && !multi && req.StartTime == nil:
		return nil, statusEmpty
	case req.Seq > 0 && (req.LastFor != "" || req.StartTime != nil),
		req.LastFor != "" && (req.StartTime != nil || req.NextFor != "" || req.Batch > 0 || multi),
		req.NextFor != "" && multi,
		req.UpToSeq > 0 && req.UpToTime != nil,
		req.Batch < 0,
		slices.ContainsFunc(req.MultiLastFor, func(p string) bool { return !subject.Valid(p) }):
		return nil, statusBad
	}
	return &req, nil
}

// Describe returns the headers that identify m, as alternating keys and values.
func Describe(stream string, m *storage.Message) []string {
	return []string{
		HeaderStream, stream,
		HeaderSubject, m.Subject,
		HeaderSequence, strconv.FormatUint(m.Seq, 10),
		HeaderTime, Time(m.Time).Format(time.RFC3339Nano),
	}
}

// Progress returns two headers for a message of a multi-message response: the number of messages
// that remain, and the sequence of the previous message.
func Progress(pending, last uint64) []string {
	return []string{HeaderNumPending, strconv.FormatUint(pending, 10), HeaderLastSeq, strconv.FormatUint(last, 10)}
}

// Time converts Unix nanoseconds to a UTC time for the API. 0 becomes the zero time.
func Time(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}
