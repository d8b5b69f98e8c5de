package devices

import (
	"cmp"

	"petiole/internal/fleet/plan"
)

// This file lists the options that an entry keeps through an edit or a replacement. former is the entry
// that it continues, or zero. An export's prefix and rule are left to the callers, which treat them differently.

// of returns the options of the entry with index i. own is PerExport, PerImport or PerLive.
func (e *Edit) of(own []Edit, i int) *Edit {
	if i < len(own) {
		return &own[i]
	}
	return e
}

// withPrefixes returns a copy of the entries in which exports and live subjects have their prefixes.
func (e *Edit) withPrefixes(r Rights) Rights {
	r.Plan = *r.Clone()
	override(&r.Prefix, e.Prefix)
	for i := range r.Exports {
		override(&r.Exports[i].Prefix, e.of(e.PerExport, i).Prefix)
	}
	for i := range r.Live {
		SetPrefix(r.Live[i:i+1], *cmp.Or(e.of(e.PerLive, i).Prefix, &r.Prefix))
	}
	return r
}

// Complete returns the entries of a new invitation with the options of e.
func (e *Edit) Complete(entries Rights) Rights {
	r := e.withPrefixes(entries)
	e.SetSwitches(&r)
	e.inheritOptions(&r, &Rights{})
	for i := range r.Exports {
		override(&r.Exports[i].Reduce, e.of(e.PerExport, i).Reduce)
		r.Exports[i].OmitParent()
	}
	if e.Inside {
		nest(r.Exports)
	}
	return r
}

// SetExpect is [Rights.SetExpect] for the targets of the edit's exports. One with an expectation of its own gets that.
func (e *Edit) SetExpect(r *Rights, common *plan.Expect, targets []string) {
	r.SetExpect(common, targets)
	for i := range min(len(targets), len(e.PerExport)) {
		r.SetExpect(e.PerExport[i].Expect, targets[i:i+1])
	}
}

// Beyond04 reports whether a hub of release 0.4 would ignore a part of the edit.
func (e *Edit) Beyond04() bool {
	return e.Inside || e.DuplicateWindow != nil || e.Protect != nil || e.Deliver != nil || len(e.PerExport)+len(e.PerImport)+len(e.PerLive) > 0
}

func (e *Edit) setExportOptions(x *plan.Export, former plan.Export) {
	former.Prefix, former.Reduce = "", ""
	x.ExportSettings = x.Or(former.ExportSettings)
	override(&x.Origin, e.Origin)
	override((*string)(&x.Keep), e.Keep)
	override((*string)(&x.OnFull), e.OnFull)
	override(&x.Outbox, e.Outbox)
	override(&x.Priority, e.Priority)
	override(&x.Schedule, e.Schedule)
	override(&x.DuplicateWindow, e.DuplicateWindow)
}

// commonOptions returns an export with the options that a and b share. It has the given prefix if theirs differ.
func commonOptions(a, b plan.Export, prefix string) plan.Export {
	shared := a.Common(b.ExportSettings)
	shared.Reduce = ""
	if a.Prefix != b.Prefix {
		shared.Prefix = prefix
	}
	return plan.Export{ExportSettings: shared}
}

func (e *Edit) setLiveOptions(l *plan.Live, former plan.Live) {
	setOption(&l.Priority, e.Priority, former.Priority)
	setOption(&l.NoRetain, e.NoRetain, former.NoRetain)
}

// setImportOptions takes the prefix of the command, or else of the edge.
func (e *Edit) setImportOptions(im *plan.Import, former plan.Import, prefix string) {
	if e.Priority != nil || e.Schedule != nil || e.MaxBytes != nil || e.Protect != nil || e.Deliver != nil { // setting an option must not grant the whole stream
		im.Filter = cmp.Or(im.Filter, former.Filter)
	}
	setOption(&im.Priority, e.Priority, former.Priority)
	setOption(&im.Schedule, e.Schedule, former.Schedule)
	setOption(&im.MaxBytes, e.MaxBytes, former.MaxBytes)
	setOption(&im.Protect, e.Protect, former.Protect)
	setOption(&im.Deliver, e.Deliver, former.Deliver)
	if e.Prefix == nil && former.Deliver {
		prefix = former.Prefix
	}
	im.SetPrefix(prefix)
}

// setOption gives an option the value of its flag. Without a flag, an empty option gets its former value.
func setOption[T comparable](option, flag *T, former T) {
	*option = cmp.Or(*option, former)
	override(option, flag)
}
