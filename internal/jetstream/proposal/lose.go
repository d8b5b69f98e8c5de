package proposal

import (
	"errors"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
)

// ErrUnknown means that a command may or may not take effect: its node lost the leadership before
// it saw the outcome.
var ErrUnknown = errors.New("it is not known whether the command has been carried out")

// Fate is what is known about a proposal whose committed record this node will never see.
type Fate int

// The fates of a lost proposal.
const (
	NotTaken Fate = iota // the proposal will never be applied
	Unknown              // the proposal may still be applied
)

// Lose ends the wait for a proposal whose committed record this node will never see. A publisher
// gets an error only if the proposal certainly has no effect. For an unknown outcome it gets no
// response, as after a lost connection.
func Lose(tag any, f Fate) {
	answer := func(a *tenant.Account, reply []byte) {
		if f == NotTaken && len(reply) > 0 {
			a.PublishBytes(reply, nil, nil, api.AppendPubErr(nil, "", api.ErrClusterNotAvail))
		}
	}
	switch tag := tag.(type) {
	case *Publish:
		answer(tag.Account, tag.Reply)
	case *Batch:
		answer(tag.Account, tag.Reply)
	case *batch.Message:
		if f == NotTaken {
			tag.Owner().Fail(tag, api.ErrClusterNotAvail)
		} else {
			tag.Owner().Abandon(tag)
		}
	case *broker.Part:
		if f == NotTaken {
			RetryLater(tag, api.ErrClusterNotAvail)
		} else {
			tag.Fail(broker.OutcomeUnknown, ErrUnknown.Error())
		}
	case *Call:
		if f == NotTaken {
			tag.Done(Result{Rejected: api.ErrClusterNotAvail})
		} else {
			tag.Done(Result{Unknown: ErrUnknown})
		}
	case *Ack: // no response: the next leader redelivers the message
	}
}
