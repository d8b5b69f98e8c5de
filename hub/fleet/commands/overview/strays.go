package overview

import (
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// addStrays shows the machines that cannot deliver; see [registry.Stray].
func (b *Builder) addStrays(r *fleet.Report, strays []registry.Stray) {
	for _, m := range strays {
		row := fleet.Edge{
			Name: m.Name, Version: m.Version, Address: m.Addr, Seen: m.First, Stranger: true, Refused: m.Code.Kind().Title,
			Exports: []fleet.Export{}, Stray: new(b.strayCondition(m)),
			Disk: fleet.Disk{Free: -1},
		}
		if m.Code == health.RefusedDeviceRuns { // the others share their key with a listed edge
			row.ID = m.Key
			_, row.Revoked = b.Registry.Revoked(m.Key)
		}
		if i := slices.IndexFunc(r.Edges, func(listed fleet.Edge) bool { return row.ID != "" && listed.ID == row.ID }); i >= 0 {
			r.Edges[i].Stray = row.Stray
			continue
		}
		if slices.ContainsFunc(r.Edges, func(listed fleet.Edge) bool { return listed.Name == m.Name }) {
			row.Name = m.DistinctName()
		}
		r.Edges = append(r.Edges, row)
	}
}

func (b *Builder) strayCondition(m registry.Stray) health.Condition {
	admitted, _ := b.Registry.Find(m.Key)
	switch {
	case m.Code == health.NameConflict:
		return b.nameConflict(m)
	case m.Code == health.StoreCopied:
		return m.Code.New("Its store runs on two machines, and the one at %s has stopped exporting. That may be the one to keep. "+
			"Stop the copy, or the old computer after a move. Restart the other edge, and run `hub edges forget %s`. "+
			"Run `edge storage reset` on the stopped one only if no messages of its own wait there.", m.Addr, escape.ShellWord(m.DistinctName()))
	case m.Forgotten:
		return health.RevokedDials.Plain()
	case admitted != nil:
		return m.Code.New("The old computer may deliver now, but may dial only once an hour. Wait for that, or restart its edge.")
	}
	return m.Code.New("A revoked device still dials, and the messages that it takes do not arrive. If it is yours, run `hub edges collect %s`, and switch it off once it has delivered. "+
		"Otherwise run `hub edges forget %s`.", escape.ShellWord(b.Registry.CollectAs(m.Key)), m.Key)
}

// nameConflict names the steps that are left. A restore is the likely cause if the hub has never had the name.
func (b *Builder) nameConflict(m registry.Stray) health.Condition {
	const cause = "Its messages wait, because the hub knows its key as %[2]q. "
	const rejoin = "`hub invite '%[1]s'`, and use the token on this machine."
	holder := b.Registry.NameOf(m.Key)
	claimed, unknown := b.Registry.Device(m.Name)
	switch replaced, _ := b.Registry.Revoked(m.Key); {
	case unknown != nil:
		return m.Code.New(cause+"If the hub was restored from before a rename, repeat with its flags "+rejoin, m.Name, holder)
	case claimed.Revoked.IsZero():
		return m.Code.New(cause+"If this machine is %[1]q, run `hub edges replace '%[1]s'`, and use the token on it. Otherwise run `edge storage reset` there.", m.Name, holder)
	case replaced != "":
		return m.Code.New(cause+"Run "+rejoin, m.Name, holder)
	}
	return m.Code.New(cause+"If that is a copy of its disk, let the copy deliver, stop it, run `edge storage reset` there, and give it the token of `hub edges replace '%[2]s'`. Then run "+rejoin+
		" If there is only one machine, give it the token of `hub edges replace '%[2]s'`.", m.Name, holder)
}
