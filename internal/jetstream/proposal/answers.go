package proposal

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
)

// Answers collects the responses to the records of one commit. Only the goroutine that applies the
// records uses it.
type Answers struct {
	Replies tenant.Replies
	scratch []byte
	fast    []*batch.Message
	calls   []answer
	parts   []outcome
}

// answer holds the result of a Call until Flush delivers it.
type answer struct {
	call *Call
	res  Result
}

// Applied queues the response to the proposer of an applied record. tag identifies that proposer,
// and acc is the stream's account.
func (a *Answers) Applied(tag any, acc *tenant.Account, res *Result) {
	switch tag := tag.(type) {
	case *Publish:
		if len(tag.Reply) > 0 {
			a.scratch = acc.WithDomain(AppendAck(a.scratch[:0], res.Replica.ID.Name, tag.Reply, &res.Result))
			a.Replies.To(acc).PublishBytes(tag.Reply, nil, nil, a.scratch)
		}
	case *batch.Message:
		tag.Result(&res.Result)
		a.fast = append(a.fast, tag)
	case *Batch:
		if len(tag.Reply) > 0 {
			a.scratch = acc.WithDomain(tag.AppendAck(a.scratch[:0], res.Replica.ID.Name, &res.Result))
			a.Replies.To(acc).PublishBytes(tag.Reply, nil, nil, a.scratch)
		}
	case *broker.Part:
		a.parts = append(a.parts, outcome{tag, res.Refused, true})
	case *Ack:
		a.Replies.To(acc).Publish(tag.Reply, "", nil, nil)
	case *Call:
		a.calls = append(a.calls, answer{tag, *res})
	}
}

// Reject queues an error response to the proposer of a record whose stream is deleted or offline.
func (a *Answers) Reject(tag any, refused *api.Error) {
	switch tag := tag.(type) {
	case *Publish:
		if len(tag.Reply) > 0 {
			a.scratch = api.AppendPubErr(a.scratch[:0], "", refused)
			a.Replies.To(tag.Account).PublishBytes(tag.Reply, nil, nil, a.scratch)
		}
	case *batch.Message:
		tag.Refused = refused
		a.fast = append(a.fast, tag)
	case *Batch:
		if len(tag.Reply) > 0 {
			a.scratch = api.AppendPubErr(a.scratch[:0], "", refused)
			a.Replies.To(tag.Account).PublishBytes(tag.Reply, nil, nil, a.scratch)
		}
	case *broker.Part:
		a.parts = append(a.parts, outcome{tag, refused, false})
	case *Call:
		a.calls = append(a.calls, answer{tag, Result{Rejected: refused}})
	}
}

// Postpone handles the tag of a committed record that its stream will apply only when it is back
// online. A publish must not be refused, because its message will be stored. For a publish,
// Postpone therefore reports true, and the caller keeps the tag for a later [Answers.Applied]. A
// [Call] is rejected with reason.
func (a *Answers) Postpone(tag any, reason *api.Error) (keep bool) {
	switch tag.(type) {
	case *Publish, *Batch, *broker.Part:
		return true
	case *Call:
		a.Reject(tag, reason)
	default:
		Lose(tag, Unknown)
	}
	return false
}

// Flush sends the queued responses to clients, and then passes each [Call] its result. The results
// are held back until now so that a Call's caller finds its command in the stream's durable state.
func (a *Answers) Flush() {
	a.Replies.Flush()
	batch.Settle(a.fast)
	clear(a.fast)
	a.fast = a.fast[:0]
	for _, o := range a.parts {
		o.settle()
	}
	clear(a.parts)
	a.parts = a.parts[:0]
	for i := range a.calls {
		a.calls[i].call.Done(a.calls[i].res)
	}
	clear(a.calls)
	a.calls = a.calls[:0]
}
