package service

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// publishTraced publishes a traced message. It waits for the outcome to complete the trace.
func (in *Intake) publishTraced(m *broker.Msg, t *broker.Trace) {
	if batch.IsFast(m.Reply) || bytes.Contains(m.Header, batchPrefix) {
		// The outcome is known only when the message's publish batch ends, so complete the trace
		// now, without an outcome.
		t.Stream(in.r.ID.Name, "", false, "")
		if !t.Only {
			in.Publish(m.Subject, m.Reply, broker.WithoutTrace(in.storedHeader(m)), m.Data)
		}
		return
	}
	now := in.env.Clock.Now()
	in.r.Lock()
	would, err := in.r.Machine.Try(command.Publish{
		Time: now.UnixNano(), Steady: in.ages.steady(now), Subject: string(m.Subject), Header: m.Header, Data: m.Data,
	})
	in.r.Unlock()
	res := would.Result
	switch {
	case err != nil:
		res.Refused = api.ErrStreamStoreFailed.With("err", err)
	case !t.Only:
		res = in.publishAndWait(m)
		if res.Err != nil { // the outcome is unknown, so send no response
			t.Stream(in.r.ID.Name, "", false, res.Err.Error())
			return
		}
	case res.Refused == nil && !res.Duplicate:
		res.Refused = in.checkSpace(len(m.Subject) + len(m.Header) + len(m.Data))
	}
	switch {
	case res.Refused != nil:
		t.Stream(in.r.ID.Name, "", false, traceReason(res.Refused, m.Header))
	case res.Duplicate:
		t.Stream(in.r.ID.Name, "", false, "msgid is duplicate")
	default:
		t.Stream(in.r.ID.Name, would.Subject, would.Unwanted, "")
		if t.Only {
			return // there is no sequence to acknowledge
		}
	}
	if len(m.Reply) > 0 && !in.r.Config().NoAck {
		in.acc.PublishBytes(m.Reply, nil, nil, in.acc.WithDomain(proposal.AppendAck(nil, in.r.ID.Name, m.Reply, &res)))
	}
}

// publishAndWait stores a message without its trace headers and returns the result.
func (in *Intake) publishAndWait(m *broker.Msg) stream.Result {
	header := broker.WithoutTrace(in.storedHeader(m))
	refused := in.checkSpace(len(m.Subject) + len(header) + len(m.Data))
	if refused == nil {
		refused = in.admit()
	}
	if refused != nil {
		in.r.Refused(string(m.Subject), refused)
		return stream.Result{Refused: refused}
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	header = in.withClock(m.Subject, header, m.Data, now)
	rec := command.AppendPublishHead(nil, now.UnixNano(), in.ages.steady(now), m.Subject, len(header))
	r, err := in.propose(append(append(rec, header...), m.Data...))
	switch {
	case errors.Is(err, proposal.ErrUnknown):
		r.Err = err
	case err != nil:
		r.Refused = logRefusal(err)
		in.r.Refused(string(m.Subject), r.Refused)
	case r.Rejected != nil:
		r.Refused = r.Rejected
	}
	return r.Result
}

// traceReason returns the text that nats-server's traces use for a refusal.
func traceReason(refused *api.Error, header []byte) string {
	expected := func(key string) string {
		v, _ := wire.HeaderValue(header, key)
		return string(v)
	}
	_, found, _ := strings.Cut(refused.Description, ": ")
	switch refused.ErrCode {
	case api.ErrStreamMessageExceedsMaximum.ErrCode, api.ErrStreamHeaderExceedsMaximum.ErrCode:
		return "maximum payload exceeded"
	case api.ErrMessageTTLDisabled.ErrCode:
		return "message TTL disabled"
	case api.ErrStreamNotMatch.ErrCode, api.ErrStreamStoreFailed.ErrCode, api.ErrStreamRollupFailed.ErrCode:
		return refused.Description
	case api.ErrStreamWrongLastSequence.ErrCode:
		if seq := expected("Nats-Expected-Last-Subject-Sequence"); seq != "" && seq != found {
			return fmt.Sprintf("last sequence by subject mismatch: %s vs %s", seq, found)
		}
		return fmt.Sprintf("last sequence mismatch: %s vs %s", expected("Nats-Expected-Last-Sequence"), found)
	case api.ErrStreamWrongLastMsgID.ErrCode:
		return fmt.Sprintf("last msgid mismatch: %q vs %q", expected(stream.HeaderExpectedLastID), found)
	}
	return refused.Error()
}
