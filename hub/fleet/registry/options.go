package registry

import (
	"cmp"
	"maps"

	"petiole/internal/fleet/plan"
)

// of returns the options of the entry with index i. own is PerExport, PerImport or PerLive.
func (e *Edit) of(own []Edit, i int) *Edit {
	if i < len(own) {
		return &own[i]
	}
	return e
}

// withPrefixes returns a copy of the entries in which exports and live subjects have their prefixes, and imports their names.
func (e *Edit) withPrefixes(r Rights) Rights {
	r.Plan = *r.Clone()
	override(&r.Prefix, e.Prefix)
	for i := range r.Exports {
		override(&r.Exports[i].Prefix, e.of(e.PerExport, i).Prefix)
	}
	for i := range r.Imports {
		if name := e.of(e.PerImport, i).As; name != nil {
			r.Imports[i].SetName(*name)
		}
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
		override(&r.Exports[i].RawTo, e.of(e.PerExport, i).RawTo)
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

// commonOptions returns an export with the options that a and b share. It has the given prefix if theirs differ.
func commonOptions(a, b plan.Export, prefix string) plan.Export {
	shared := a.Common(b.ExportSettings)
	shared.Reduce = ""
	if a.Prefix != b.Prefix {
		shared.Prefix = prefix
	}
	return plan.Export{ExportSettings: shared}
}

// setOptions gives each option of an entry the edit's value, and reports whether the edit has any. Otherwise an empty
// option gets its value from former, the entry that this one continues.
// The prefix, the rule and its raw_to are left to the callers, which treat them differently.
func setOptions[E plan.ExportSettings | plan.Import | plan.Live](e *Edit, entry *E, former E) (edited bool) {
	flags, before := maps.Collect(plan.OptionFields(e)), maps.Collect(plan.OptionFields(&former))
	for o, v := range plan.OptionFields(entry) {
		switch {
		case o.Key == "prefix", o.Key == "reduce", o.Key == "raw_to":
		case !flags[o].IsNil():
			v.Set(flags[o].Elem().Convert(v.Type()))
			edited = true
		case v.IsZero():
			v.Set(before[o])
		}
	}
	return edited
}

// setImportOptions takes the prefix of the command, or else of the edge.
func (e *Edit) setImportOptions(im *plan.Import, former plan.Import, prefix string) {
	name := im.As                  // unlike the flag, it has its placeholders expanded
	if setOptions(e, im, former) { // setting an option must not grant the whole stream
		im.Filter = cmp.Or(im.Filter, former.Filter)
	}
	im.SetName(cmp.Or(name, im.As))
	if e.Prefix == nil && former.Deliver {
		prefix = former.Prefix
	}
	im.SetPrefix(prefix)
}
