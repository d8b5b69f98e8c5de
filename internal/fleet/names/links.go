package names

import "strings"

// Each link makes a Connection claim, so all nodes know which edges are linked. The claims of a node that dies
// end with its routes.

// linkPrefix precedes the device key in the Name of such a claim. Its Label is the edge's name as a token.
const linkPrefix = "state "

// maxUninvited bounds the remembered names of edges that were not invited, because those choose them.
const maxUninvited = 10_000

// linkStates serves [Directory.Links]. The directory's lock guards it.
type linkStates struct {
	uninvited map[key]bool               // the names under which such edges have linked since this node started
	byAccount map[string]map[string]bool // nil after a change
}

func (c *Claim) isLink() bool { return c.Kind == Connection && strings.HasPrefix(c.Name, linkPrefix) }

// Link says that an edge is linked to this node, until the lease is released.
func (d *Directory) Link(account, name, device string) *Lease {
	return d.Acquire(Claim{Account: account, Name: linkPrefix + device, Kind: Connection, Holder: device, Label: name}, nil)
}

// noteLinks is called for each changed entry.
func (d *Directory) noteLinks(e *entry) {
	d.links.byAccount = nil
	switch name := (key{e.Account, e.Label}); {
	case e.Kind == Invited:
		delete(d.links.uninvited, key{e.Account, e.Name})
	case e.isLink() && !e.deleted && len(d.links.uninvited) < maxUninvited:
		if invited, _ := d.invitedAs(name, e.Holder); !invited {
			d.links.uninvited[name] = true
		}
	}
}

// invitedAs reports whether an invited edge has the name, and whether the device is one.
func (d *Directory) invitedAs(name key, device string) (invited, same bool) {
	for _, e := range d.byName[name] {
		if e.Kind == Invited {
			invited, same = true, same || e.Holder == device
		}
	}
	return invited, same
}

// Links says for the name of each known edge of an account whether it is linked. The caller must not change
// the map. The channel is closed when the result may have changed.
func (d *Directory) Links(account string) (map[string]bool, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.links.byAccount == nil {
		d.links.byAccount = d.findLinks()
	}
	return d.links.byAccount[account], d.nextChange()
}

func (d *Directory) findLinks() map[string]map[string]bool {
	all := map[string]map[string]bool{}
	add := func(k key, linked bool) {
		if all[k.account] == nil {
			all[k.account] = map[string]bool{}
		}
		all[k.account][k.name] = all[k.account][k.name] || linked
	}
	for name := range d.links.uninvited {
		add(name, false)
	}
	for _, e := range d.entries {
		switch name := (key{e.Account, e.Label}); {
		case e.deleted:
		case e.Kind == Invited:
			add(key{e.Account, e.Name}, false)
		case e.isLink():
			invited, same := d.invitedAs(name, e.Holder)
			add(name, same || !invited) // no other device passes for an invited edge
		}
	}
	return all
}
