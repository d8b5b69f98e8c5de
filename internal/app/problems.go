package app

import (
	"fmt"
	"os"
	"slices"

	"petiole/internal/jetstream/space"
	"petiole/internal/ops/admin"
)

// problems lists what is wrong with the node's ports, its store and its link's set-up. The status
// includes the list, and a start or a reload warns of it.
func (n *Node) problems() []admin.Trouble {
	return slices.Concat(n.storeProblems(), n.leftoverProblems(), n.accountProblems(), n.portProblems(), n.certificateProblems(), renewalProblems(n.Config()), n.linkProblems())
}

func (n *Node) linkProblems() (list []admin.Trouble) {
	for _, w := range n.Config().Warnings {
		if w.NoLink {
			list = append(list, admin.Trouble{Text: w.String()})
		}
	}
	if link := n.link.Load(); link != nil && link.Problems != nil {
		list = append(list, link.Problems()...)
	}
	return list
}

// accountProblems lists the accounts whose own limits refuse messages or clients.
func (n *Node) accountProblems() (list []admin.Trouble) {
	if n.Engine != nil {
		for _, name := range n.Engine.FullAccounts() {
			text := fmt.Sprintf("messages are refused, because the streams of account %s have reached its limit: raise that, or delete or purge streams", name)
			list = append(list, admin.Trouble{Severe: true, Text: text})
		}
	}
	for _, name := range n.Broker.FullAccounts() {
		list = append(list, admin.Trouble{Text: fmt.Sprintf("new clients of account %s are refused, because its limit is reached: raise its max_connections", name)})
	}
	return list
}

// warnOfProblems logs and returns the texts of [Node.problems].
func (n *Node) warnOfProblems() (warnings []string) {
	for _, p := range n.problems() {
		n.Log.Warn("the status reports a problem", "problem", p.Text)
		warnings = append(warnings, p.Text)
	}
	return warnings
}

func (n *Node) storeProblems() []admin.Trouble {
	if n.Engine == nil {
		return nil
	}
	if err := n.Engine.CheckDir(); err != nil {
		return []admin.Trouble{{Severe: true, Text: err.Error()}}
	}
	// The engine finds a full disk only when it writes.
	if s := n.Engine.Space(); !s.Full && s.Free >= 0 && s.Free < space.LowWater {
		return []admin.Trouble{{Text: fmt.Sprintf("the disk has only %d KiB free, so messages will soon be refused: make room", s.Free>>10)}}
	}
	return nil
}

// leftoverProblems lists what an unfinished restore or import had left at the start, until it is removed.
func (n *Node) leftoverProblems() (list []admin.Trouble) {
	for _, l := range n.leftovers {
		if _, err := os.Lstat(l.Path); err == nil {
			list = append(list, admin.Trouble{Text: "a restore or import of the store did not finish: repeat it if streams are missing, and remove " + l.Path})
		}
	}
	return list
}

// portProblems lists the reasons why new clients cannot connect.
func (n *Node) portProblems() (list []admin.Trouble) {
	add := func(format string, args ...any) {
		list = append(list, admin.Trouble{Text: fmt.Sprintf(format, args...)})
	}
	set := n.Broker.Settings()
	if n.Broker.Lame() {
		add("new clients are refused, because the program is in lame duck mode: start it again when it has stopped")
	} else if n.Config().MaxConnections < 0 {
		add("all clients are refused, because max_connections admits none: remove it, or raise it")
	} else if set.MaxConn > 0 && n.Broker.Stats().Connections >= set.MaxConn {
		add("new clients are refused, because the limit of %d is reached: raise max_connections, or the open-file limit if that is lower", set.MaxConn)
	}
	return list
}
