package node

import (
	"os"
	"slices"
	"strings"

	"petiole/internal/base/health"
	"petiole/node/ops/admin"
	"petiole/storage/vfs"
)

// problems lists what is wrong with the node's ports, its store and its link's set-up. The status
// includes the list, and a start or a reload warns of it. tlsFiles is the result of [renewalProblems].
func (n *Node) problems(expiries []admin.Expiry, tlsFiles health.List) health.List {
	return slices.Concat(n.diskProblems(), n.storeNotes, n.leftoverProblems(), n.accountProblems(), n.portProblems(), n.senderProblems(),
		certificateProblems(expiries), tlsFiles, n.linkProblems(), n.Deliverers.Conditions(), n.readerProblems(), n.programProblems())
}

func (n *Node) programProblems() health.List {
	if n.hooks.Problems == nil {
		return nil
	}
	return n.hooks.Problems()
}

func (n *Node) linkProblems() (list health.List) {
	for _, w := range n.Config().Warnings {
		if w.NoLink {
			list.Add(health.LinkSetup.New("%s", w.String()))
		}
	}
	for _, link := range n.links() {
		if link.Problems != nil {
			list = append(list, link.Problems()...)
		}
	}
	return list
}

// accountProblems lists the accounts whose own limits refuse messages or clients.
func (n *Node) accountProblems() (list health.List) {
	if n.Engine != nil {
		for _, name := range n.Engine.FullAccounts() {
			list.Add(health.AccountFull.New("messages are refused, because the streams of account %s have reached its limit: raise that, or delete or purge streams", name))
		}
	}
	for _, name := range n.Broker.FullAccounts() {
		list.Add(health.ClientsRefused.New("new clients of account %s are refused, because its limit is reached: raise its max_connections", name))
	}
	return list
}

// warnOfProblems logs and returns the texts of [Node.problems] that are not acknowledged.
func (n *Node) warnOfProblems() (warnings []string) {
	problems := n.problems(n.expiries(), renewalProblems(n.Config()))
	for _, p := range n.acks().Apply(problems).Failing() {
		n.Log.Warn("the status reports a problem", "problem", p.Text)
		warnings = append(warnings, p.Text)
	}
	return warnings
}

// StoreNotes reports a store directory that a reboot would erase. That fails no check, because people test there.
func StoreNotes(disk vfs.Disk, dir string) (list health.List) {
	if disk.InMemory(dir) {
		list.Add(health.StoreInMemory.New("the store %s is in memory, so a reboot loses its messages: unless this is a test, put store_dir on a disk", dir))
	}
	return list
}

// leftoverProblems lists what an unfinished restore or import had left at the start, until it is removed.
func (n *Node) leftoverProblems() (list health.List) {
	for _, l := range n.leftovers {
		if _, err := os.Lstat(l.Path); err == nil {
			list.Add(health.RestoreUnfinished.New("a restore or import of the store did not finish: repeat it if streams are missing, and remove %s", l.Path))
		}
	}
	return list
}

const shownLockouts = 10

// portProblems lists the reasons why new clients cannot connect.
func (n *Node) portProblems() (list health.List) {
	switch limit := n.Broker.Settings().MaxConn; {
	case n.Broker.Lame():
		list.Add(health.LameDuck.New("new clients are refused, because the program is in lame duck mode: start it again when it has stopped"))
	case n.Config().MaxConnections < 0:
		list.Add(health.ClientsRefused.New("all clients are refused, because max_connections admits none: remove it, or raise it"))
	case limit > 0 && n.Broker.Stats().Connections >= limit:
		list.Add(health.ClientsRefused.New("new clients are refused, because the limit of %d is reached: raise max_connections, or the open-file limit if that is lower", limit))
	}
	if ips := n.Broker.LockedOut(); len(ips) > 0 {
		list.Add(health.LoginFailing.New("logins from %s keep failing, and the log says why: correct the login there, or switch the client off", strings.Join(ips[:min(len(ips), shownLockouts)], ", ")))
	}
	return list
}
