package node

import (
	"cmp"
	"encoding/json"
	"fmt"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// ParseWhy decodes and checks the request of [admin.WhyCommand].
func ParseWhy(request []byte) (q admin.WhyRequest, err error) {
	if err := json.Unmarshal(request, &q); err != nil {
		return q, Exit(ExitUsage, err)
	}
	if !subject.ValidLiteral(q.Subject) {
		return q, Exit(ExitUsage, fmt.Errorf("%q is not the subject of a message: name one without wildcards, such as alarm.fire", q.Subject))
	}
	return q, nil
}

// Explain returns where a message on subj would go in an account, without publishing it. The
// account "" is the global account.
func (n *Node) Explain(account, subj string) (broker.Explanation, error) {
	account = cmp.Or(account, accounts.Global)
	n.FindAccount(account)
	a, _ := n.Broker.Lookup(account)
	if a == nil {
		return broker.Explanation{}, Exit(ExitUsage, fmt.Errorf("there is no account %q", account))
	}
	return a.Explain(subj), nil
}
