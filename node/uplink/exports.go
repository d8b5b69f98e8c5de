package uplink

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"sync"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/sync/export"
	"petiole/sync/transfer"
)

// exportsOf returns the configured exports, and separately those that select messages by subject.
// An export with a rule becomes two, or three with raw_to.
func exportsOf(c *config.Config) (list []transfer.Export, choices []export.SubjectExport) {
	for _, e := range c.Exports {
		x := transfer.Export{Account: e.Account, Stream: e.Stream, Subjects: e.Subjects, Except: e.SetAmong(c.Exports).Except, To: e.To, Expect: e.Expect, ExportSettings: e.ExportSettings}
		if e.Reduce == "" {
			list = append(list, x)
			continue
		}
		results, readings := x.Split()
		if c.Plan != nil && !c.Plan.Changed.IsZero() {
			readings.Edited = c.Plan.Changed.UnixNano()
		}
		list = append(list, results, readings)
		if e.RawTo != "" {
			list = append(list, x.OfRawTo())
		}
	}
	for i := range list {
		if choice, ok := list[i].BySubject(); ok {
			choices = append(choices, choice)
		}
	}
	return list, choices
}

// strandedExports names an export by subject, or a domain, in an account that no client can publish in.
func strandedExports(c *config.Config) health.List {
	if c.PlanWarning() != "" { // the plan's status reports it
		return nil
	}
	for _, e := range c.Exports {
		if account := cmp.Or(e.Account, accounts.Global); e.Stream == "" && !c.Reachable(account) {
			return health.List{health.LinkSetup.New("the export to %s takes nothing, because account %s has no users: give the export the `account` of its publishers", e.To, account)}
		}
	}
	if account := cmp.Or(c.Link.Account, accounts.Global); c.Link.UsesDomains() && !c.Reachable(account) {
		return health.List{health.LinkSetup.New("manage and hub_api serve the account %s, which has no users: name the clients' account with `link { account }`", account)}
	}
	return nil
}

// withLeftovers adds an export for the last results of each removed rule that has an heir; see
// [transfer.Heirs].
func withLeftovers(e *jetstream.Engine, exports []transfer.Export) []transfer.Export {
	list := slices.Clone(exports)
	for _, x := range exports {
		if x.Unreduced {
			continue
		}
		results := x.OfResults()
		for _, name := range export.DerivedFor(e, x.Account, results.To) {
			results.Stream = name
			if !byName(list)(cmp.Or(x.Account, accounts.Global), name, results.To) {
				list = append(list, results)
			}
		}
	}
	return list
}

// byName returns a predicate that reports whether an export names a stream, as opposed to selecting
// its messages by subject.
func byName(exports []transfer.Export) export.Named {
	return func(account, stream, to string) bool {
		return slices.ContainsFunc(exports, func(x transfer.Export) bool {
			return cmp.Or(x.Account, accounts.Global) == account && x.Stream == stream && x.To == to
		})
	}
}

// settleExports configures the edge's streams to store and retain the messages that configuration c
// exports. It does nothing if the edge was started without a configuration, so that such a start
// does not end existing exports.
func (u *Uplink) settleExports(c *config.Config) {
	if home := u.home(); home != nil && c.HubUnknown == "" {
		exports, choices := exportsOf(c)
		home.Settle(choices, byName(exports))
	} else if u.shapesStreams() && c.HubUnknown == "" && u.checkOwnFile(c) == nil && (c.Path != "" || c.Uplink != nil) {
		u.prepareReceipts(c)
		exports, choices := exportsOf(c)
		export.SettleRules(u.node.Engine, transfer.Rules(exports), transfer.Heirs(exports), u.node.Log)
		exports = withLeftovers(u.node.Engine, exports)
		for i := range exports {
			if choice, bySubject := exports[i].BySubject(); !bySubject && !choice.Results {
				export.InheritBacklog(u.node.Engine, exports[i].Stream, &choice, choices, byName(exports), u.node.Log)
			}
		}
		export.Settle(u.node.Engine, choices, byName(exports), u.node.Log)
	}
}

// checkExceptions refuses the configuration next if its `except` would stop an export. If one is
// stopped already, other changes must still get through.
func (u *Uplink) checkExceptions(next *config.Config) error {
	_, before := exportsOf(u.node.Config())
	if u.node.Engine == nil || export.CheckExceptions(u.node.Engine, before) != nil {
		return nil
	}
	_, after := exportsOf(next)
	return export.CheckExceptions(u.node.Engine, after)
}

// prepareExports sets up the exports' streams at a start, so that they store even the first message
// that a client publishes.
func (u *Uplink) prepareExports() {
	if c := u.node.Config(); len(c.Exports) > 0 {
		u.settleExports(c)
		u.settled = c
	}
}

func (u *Uplink) editor() export.Editor {
	if home := u.home(); home != nil {
		return home.Editor()
	}
	return export.EngineEditor(u.node.Engine)
}

// partsOf splits the exports by source stream: it returns one export for each local stream that
// they take messages from.
func (u *Uplink) partsOf(exports []transfer.Export) (parts []transfer.Export) {
	streams := u.editor()
	for _, x := range withLeftovers(u.node.Engine, exports) {
		choice, bySubject := x.BySubject()
		if !bySubject {
			parts = append(parts, x)
			continue
		}
		for _, subjects := range export.Parts(streams, &choice) {
			x.Subjects = subjects
			parts = append(parts, x)
		}
	}
	return parts
}

// watchParts restarts the link when the set of local streams that the exports read from changes.
// That can happen when a stream is created or deleted. parts is the current result of partsOf.
func (u *Uplink) watchParts(exports, parts []transfer.Export) (stop func()) {
	if len(parts) == len(exports) && !slices.ContainsFunc(exports, func(x transfer.Export) bool { return len(x.Subjects) > 1 }) {
		return func() {}
	}
	changed, stopped := make(chan struct{}, 1), make(chan struct{})
	unwatch := u.node.Engine.WatchStreams(func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})
	go func() {
		for {
			var same bool
			// Compare inside Place, which waits until no subjects are being moved from one
			// stream to another. Otherwise partsOf could see an intermediate state.
			u.editor().Place(func(export.Placer) { same = reflect.DeepEqual(u.partsOf(exports), parts) })
			if !same {
				break
			}
			select {
			case <-stopped:
				return
			case <-changed:
			}
		}
		if err := u.node.RestartLink(); err != nil && !errors.Is(err, node.ErrStopping) {
			u.node.Log.Error("an export's subjects have moved to another stream, and the link cannot follow; restart this edge", "err", err)
		}
	}()
	return sync.OnceFunc(func() { // this function must not wait for the goroutine above, because that goroutine calls it through RestartLink
		unwatch()
		close(stopped)
	})
}
