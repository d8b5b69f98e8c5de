package uplink

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/storage/metadb"
)

// An edge may start with only a part of its configuration. A joined edge finds its hub in the store, so it
// needs no file at all, and a power cut may empty an included file. The rest would then end exports, delete
// imports, and ignore the owner's limits. So the edge remembers the files of a configuration that has any of
// these. Without one of them it does not link, and leaves its streams as they are.

// The place of the paths in the meta database.
const (
	ownFileBucket  = "uplink"
	ownFileKey     = "file"
	ownIncludesKey = "includes" // separated by pathSeparator
	pathSeparator  = "\x00"
)

// ownFiles are the files of the last complete configuration that the link depends on.
type ownFiles struct {
	main     string   // empty if that file names the hub, because no link starts without it
	includes []string // those that were not empty
}

// shapesLink reports whether the edge's own configuration adds to the hub's plan, or limits the link.
// Every setting counts, except those that are harmless to lose.
func shapesLink(c *config.Config) bool {
	exports, own := c.Own()
	l := *own
	listed := len(exports)+len(l.Imports)+len(l.Live)+len(l.Deny) > 0
	l.Imports, l.Live, l.Deny, l.KeepAlive, l.HasRemote = nil, nil, nil, 0, false
	if l.Plan == plan.Accept {
		l.Plan = ""
	}
	if l.Linger > 0 { // only 0 forbids something
		l.Linger, l.OwnLinger = 0, false
	}
	for _, grant := range []**bool{&l.Manage, &l.HubAPI, &l.Logs} {
		if *grant != nil && **grant {
			*grant = nil
		}
	}
	return listed || !reflect.ValueOf(l).IsZero()
}

func namesHub(c *config.Config) bool { return c.Uplink != nil && !c.Joined() }

// lacksFile reports whether c has neither a file, nor settings that an embedding program gives in its place.
func lacksFile(c *config.Config) bool { return c.Path == "" && !namesHub(c) && !shapesLink(c) }

// noteOwnFile recalls the configuration's files, and remembers the current ones unless one is missing.
// It runs at a start and after each reload.
func (u *Uplink) noteOwnFile() {
	if u.node.Engine == nil {
		return
	}
	c, meta := u.node.Config(), u.node.Engine.Meta()
	main, err := meta.Get(ownFileBucket, ownFileKey)
	includes, err2 := meta.Get(ownFileBucket, ownIncludesKey)
	u.files = ownFiles{string(main), strings.Split(string(includes), pathSeparator)}
	if lacksFile(c) || u.checkOwnFile(c) != nil {
		return
	}
	u.files = ownFiles{}
	if namesHub(c) || shapesLink(c) {
		u.files.includes = c.Includes().Filled
	}
	if !namesHub(c) && shapesLink(c) {
		u.files.main = node.FullPath(c.Path)
	}
	list := strings.Join(u.files.includes, pathSeparator)
	if errors.Join(err, err2) == nil && u.files.main == string(main) && list == string(includes) {
		return
	}
	if err := meta.Put(ownFileBucket, pathRecord(ownFileKey, u.files.main), pathRecord(ownIncludesKey, list)); err != nil {
		u.node.Log.Warn("cannot remember the configuration file, so a start without it may end its exports; free disk space, and reload", "err", err)
	}
}

// pathRecord returns the record that saves text under key, or deletes the key if text is empty.
func pathRecord(key, text string) metadb.KV {
	if text == "" {
		return metadb.KV{Key: key}
	}
	return metadb.KV{Key: key, Value: []byte(text)}
}

// checkOwnFile returns an error if c lacks a file that the edge last ran with.
func (u *Uplink) checkOwnFile(c *config.Config) error {
	if u.files.main != "" && c.Joined() && lacksFile(c) {
		return fmt.Errorf("the edge runs without %s, which has exports, imports or limits of its link: restart it with that file; to drop them, start it once with a file that lacks them", u.files.main)
	}
	return c.Includes().CheckEmptied(u.files.includes)
}

// linkIfComplete starts a link that has waited for a file, once a reload has read that file.
func (u *Uplink) linkIfComplete() {
	c := u.node.Config()
	if !u.awaitsFile || u.checkOwnFile(c) != nil {
		return
	}
	if err := u.node.RelinkLocked(c); err != nil {
		u.node.Log.Error("cannot start the link; restart this edge", "error", err)
	}
}
