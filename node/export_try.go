package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"petiole/internal/base/spelling"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/rule"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/stream"
	"petiole/node/ops/dryrun"
	"petiole/storage"
	"petiole/sync/export"
	"petiole/sync/reduce"
)

// tryRule runs [dryrun.Command] on the messages that a stream holds now. It changes nothing.
func (n *Node) tryRule(ctx context.Context, request []byte) (any, error) {
	var q dryrun.Request
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, Exit(ExitUsage, err)
	}
	r, err := rule.Parse(q.Rule)
	if err != nil {
		return nil, Exit(ExitUsage, err)
	}
	filter := cmp.Or(q.Filter, ">")
	if !subject.Valid(filter) {
		return nil, Exit(ExitUsage, fmt.Errorf("--subject %q is not a subject; write one such as plant.*.temp", filter))
	}
	s, err := n.localStream(q.Account, q.Stream)
	if err != nil {
		return nil, Exit(ExitData, err)
	}
	run, last := dryrun.New(r, q.Show), s.State().Last
	run.UseCertificates(export.CertificatesOf(n.Engine, s.Account()))
	run.SetSelection(export.SelectionOf(s, []string{filter}))
	err = s.RangeApplied(1, func(m storage.Message) bool {
		control := stream.IsControl(m.Header, m.Data)
		if subject.Matches(filter, m.Subject) && (r.Changes || !control) { // as the export does
			run.Add(reduce.Reading{Seq: m.Seq, Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data, Control: control})
		}
		return m.Seq < last && ctx.Err() == nil
	})
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return nil, fmt.Errorf("read stream %s: %w", q.Stream, err)
	}
	report := run.Finish()
	if report.Readings.Msgs == 0 {
		return nil, Exit(ExitData, fmt.Errorf("stream %s holds no message on %q; publish some, or try a file with --csv or --jsonl", q.Stream, filter))
	}
	return report, nil
}

// localStream finds a stream that this node stores. Without an account, its name must be unique.
func (n *Node) localStream(account, name string) (found *jetstream.Stream, err error) {
	if n.Engine == nil {
		return nil, errors.New("JetStream is off, so there are no streams")
	}
	var others []string
	for _, s := range n.Engine.Streams() {
		switch {
		case account != "" && s.Account() != account:
		case s.Name() != name:
			others = append(others, s.Name())
		case found != nil:
			return nil, fmt.Errorf("accounts %q and %q both have a stream %q; choose with --account", found.Account(), s.Account(), name)
		default:
			found = s
		}
	}
	if found != nil {
		return found, nil
	}
	missing := fmt.Sprintf("stream %q", name)
	if account != "" {
		missing += fmt.Sprintf(" in account %q", account)
	}
	if n.cluster != nil {
		return nil, fmt.Errorf("this node has no replica of a %s; run the command on a node that `nats stream info` lists for it", missing)
	}
	if near := spelling.Nearest(name, others); near != "" {
		return nil, fmt.Errorf("there is no %s; did you mean %q?", missing, near)
	}
	return nil, fmt.Errorf("there is no %s; `status` lists the streams", missing)
}
