package link

import "petiole/sync/export"

// owner says as which edge, and to which hub, the store delivers.
func (e *Edge) owner() export.Owner {
	o := export.Owner{
		Hub:      e.conf.URLs,
		Key:      e.cred.DeviceID,
		Name:     e.conf.Name,
		Join:     e.conf.JoinID,
		NoResend: e.conf.NoResend,
	}
	if e.trust != nil {
		o.Hub = e.trust.Fingerprints()
	}
	return o
}

func (e *Edge) saveOwner() {
	if err := e.owner().Save(e.states); err != nil {
		e.log.Warn("the edge's name is not stored with its exports, so a copy of this store would send them again; check the disk", "error", err)
	}
}
