package devices

import (
	"cmp"

	"petiole/internal/fleet/plan"
)

// This file lists the options that an entry keeps through an edit or a replacement. former is the entry
// that it continues, or zero. An export's prefix and rule are left to the callers, which treat them differently.

func (e *Edit) setExportOptions(x *plan.Export, former plan.Export) {
	setOption(&x.Origin, e.Origin, former.Origin)
	setOption(&x.Keep, e.Keep, former.Keep)
	setOption(&x.OnFull, e.OnFull, former.OnFull)
	setOption(&x.Outbox, e.Outbox, former.Outbox)
	setOption(&x.Priority, e.Priority, former.Priority)
	setOption(&x.Schedule, e.Schedule, former.Schedule)
}

// commonOptions returns an export with the options that a and b share. It has the given prefix if theirs differ.
func commonOptions(a, b plan.Export, prefix string) plan.Export {
	if a.Prefix == b.Prefix {
		prefix = a.Prefix
	}
	return plan.Export{
		Prefix: prefix, Origin: common(a.Origin, b.Origin), Keep: common(a.Keep, b.Keep), OnFull: common(a.OnFull, b.OnFull),
		Outbox: common(a.Outbox, b.Outbox), Priority: common(a.Priority, b.Priority), Schedule: common(a.Schedule, b.Schedule),
	}
}

// common returns the value of a and b, or zero if they differ.
func common[T comparable](a, b T) (shared T) {
	if a == b {
		return a
	}
	return shared
}

func (e *Edit) setLiveOptions(l *plan.Live, former plan.Live) {
	setOption(&l.Priority, e.Priority, former.Priority)
	setOption(&l.NoRetain, e.NoRetain, former.NoRetain)
}

func (e *Edit) setImportOptions(im *plan.Import, former plan.Import) {
	if e.Priority != nil || e.Schedule != nil || e.MaxBytes != nil { // setting an option must not grant the whole stream
		im.Filter = cmp.Or(im.Filter, former.Filter)
	}
	setOption(&im.Priority, e.Priority, former.Priority)
	setOption(&im.Schedule, e.Schedule, former.Schedule)
	setOption(&im.MaxBytes, e.MaxBytes, former.MaxBytes)
}

// setOption gives an option the value of its flag. Without a flag, an empty option gets its former value.
func setOption[T comparable](option, flag *T, former T) {
	*option = cmp.Or(*option, former)
	override(option, flag)
}
