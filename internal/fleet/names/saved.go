package names

import (
	"encoding/json"
	"fmt"
	"sync"
	"time"
)

// saveDelay collects the changes of claims into one write.
const saveDelay = 2 * time.Second

// savedClaim is a claim that outlasts a restart of the node. Without it, the first edge to link after
// the start would get the name.
type savedClaim struct {
	Source ClaimOrigin `json:"source,omitzero"`
	ID     string      `json:"id"`
	Claim
}

// saver writes a directory's claims. The directory's lock guards all but the field saving.
type saver struct {
	save    func([]byte)
	pending *time.Timer // set while changes wait for the write
	saving  sync.Mutex  // orders the writes
}

// saved reports whether a claim outlasts a restart. Edges' claims do so also if they come from another
// node, because that may be down at the start.
func (e *entry) saved() bool {
	return e.Kind == Login || e.Kind == LeafNode && e.source == local || e.Kind == Invited && e.source.Cluster != ""
}

// Persist loads what an earlier run has saved as offline claims, and passes later states to save.
// Call it before the first claim. It saves even if doc is malformed.
func (d *Directory) Persist(doc []byte, save func([]byte)) (err error) {
	var list []savedClaim
	if len(doc) > 0 {
		err = json.Unmarshal(doc, &list)
	}
	d.change(func() {
		for _, c := range list {
			c.goOffline()
			if c.Source == local {
				c.Cluster = d.cluster // a single hub may have joined a cluster
			}
			d.put(entryID{c.Source, c.ID}, c.Claim)
		}
		d.save = save
	})
	if err != nil {
		return fmt.Errorf("the saved names of edges: %w", err)
	}
	return nil
}

func (d *Directory) saveSoon(e *entry) {
	if d.save != nil && d.pending == nil && !d.closed && e.saved() {
		d.pending = time.AfterFunc(saveDelay, d.flush)
	}
}

// flush writes the claims if they have changed.
func (d *Directory) flush() {
	d.saving.Lock()
	defer d.saving.Unlock()
	d.mu.Lock()
	if d.pending == nil {
		d.mu.Unlock()
		return
	}
	d.pending.Stop()
	d.pending = nil
	list, save := []savedClaim{}, d.save
	for _, e := range d.entries {
		if !e.deleted && e.saved() {
			list = append(list, savedClaim{e.source, e.id, e.Claim})
		}
	}
	d.mu.Unlock()
	doc, _ := json.Marshal(list) // cannot fail: only plain fields
	save(doc)
}
