package uplink

import (
	"fmt"

	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/storage/metadb"
)

// A joined edge finds its hub in the store, so it could link without its configuration file. The plan alone
// would then end the file's exports, and ignore its rules and limits. So the edge remembers the path of
// a file that has any, and does not link without one.

// The place of that path in the meta database.
const (
	ownFileBucket = "uplink"
	ownFileKey    = "file"
)

// shapesPlan reports whether the edge's own configuration adds stored data to a plan, or limits it.
func shapesPlan(c *config.Config) bool {
	exports, l := c.Own()
	off := func(key *bool) bool { return key != nil && !*key }
	return len(exports) > 0 || len(l.Imports) > 0 || l.Account != "" || len(l.Deny) > 0 || l.Plan == plan.Ask || off(l.Manage) || off(l.HubAPI)
}

// noteOwnFile remembers the configuration file, or notices that it is missing. It runs at a start and
// after each reload.
func (u *Uplink) noteOwnFile() {
	if u.node.Engine == nil {
		return
	}
	c, meta := u.node.Config(), u.node.Engine.Meta()
	last, err := meta.Get(ownFileBucket, ownFileKey)
	namesHub := c.Uplink != nil && !c.Joined()
	if c.Path == "" && !namesHub && !shapesPlan(c) {
		u.missingFile = string(last)
		return
	}
	var path []byte // nil deletes the key
	if c.Path != "" && !namesHub && shapesPlan(c) {
		path = []byte(app.FullPath(c.Path))
	}
	if err != nil || string(path) != string(last) {
		err = meta.Put(ownFileBucket, metadb.KV{Key: ownFileKey, Value: path})
	}
	if err != nil {
		u.node.Log.Warn("cannot remember the configuration file, so a start without it may end its exports; free disk space, and reload", "err", err)
	}
}

// checkOwnFile returns an error if the edge has joined a hub, but lacks the file that it last ran with.
func (u *Uplink) checkOwnFile(c *config.Config) error {
	if u.missingFile == "" || !c.Joined() {
		return nil
	}
	return fmt.Errorf("the edge runs without %s, which has exports, imports or limits of its link: restart it with that file; to drop them, start it once with a file that lacks them", u.missingFile)
}
