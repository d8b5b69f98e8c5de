package accounts

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// ExportIndex holds an account's exports for fast lookup. An account may export a separate subject
// to each of thousands of importers.
type ExportIndex struct {
	exact    map[offered]*Export
	patterns []*Export // the exports with wildcards
}

type offered struct {
	subject string
	service bool
}

// ExportIndex indexes the account's exports. It merges exports of the same subject.
func (a *Account) ExportIndex() *ExportIndex {
	o := &ExportIndex{exact: make(map[offered]*Export, len(a.Exports))}
	for _, e := range a.Exports {
		key := offered{e.Subject, e.Service}
		if first := o.exact[key]; first != nil {
			first.merge(&e)
			continue
		}
		o.exact[key] = &e
		if subject.HasWildcard(e.Subject) {
			o.patterns = append(o.patterns, &e)
		}
	}
	return o
}

// merge combines e with a later export of the same subject. If either export has a restriction, the
// result has it too, as in nats-server.
func (e *Export) merge(later *Export) {
	e.Accounts = slices.Concat(e.Accounts, later.Accounts)
	e.Position, e.Private = cmp.Or(later.Position, e.Position), e.Private || later.Private
	e.Answers, e.Threshold = cmp.Or(e.Answers, later.Answers), cmp.Or(e.Threshold, later.Threshold)
	e.Latency, e.AllowTrace = cmp.Or(e.Latency, later.Latency), e.AllowTrace || later.AllowTrace
}

// Grants returns the export that allows the named account to use the import im, or nil if there is
// none. If an export has exactly the import's subject, that export alone decides.
func (o *ExportIndex) Grants(im *Import, account string) *Export {
	if e := o.exact[offered{im.Subject, im.Service}]; e != nil {
		if e.permits(account, im) {
			return e
		}
		return nil
	}
	for _, e := range o.patterns {
		if e.Service == im.Service && subject.Subset(im.Subject, e.Subject) && e.permits(account, im) {
			return e
		}
	}
	return nil
}

func (e *Export) permits(account string, im *Import) bool {
	switch {
	case e.Position > 0:
		return e.Names(account, im.Subject)
	case e.Private:
		return im.Activated
	}
	return len(e.Accounts) == 0 || slices.Contains(e.Accounts, account)
}

// Names reports whether the token of subj at the export's Position equals the account's name.
// Position must not be 0.
func (e *Export) Names(account, subj string) bool {
	tokens := strings.Split(subj, ".")
	return e.Position <= len(tokens) && tokens[e.Position-1] == account
}
