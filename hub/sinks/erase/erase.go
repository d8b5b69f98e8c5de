// Package erase serves `hub erase`. It passes the command to the sinks, and judges the copies that edges have.
package erase

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"petiole/hub/fleet/commands"
	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/node"
	"petiole/node/ops/admin"
)

// Command takes a [sink.EraseRequest], and returns an [Answer]. The caller may repeat it.
const Command = "erase"

// Answer has the state of one reason.
type Answer struct {
	// Tables has each sink with the setting remember, also those whose table lacks the reason.
	Tables []Table `json:"tables"`
	// Silent names the nodes and clusters that may have other such sinks.
	Silent []string `json:"silent,omitempty"`
}

// Table is the state of a reason in the table of one sink.
type Table struct {
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Sink    string `json:"sink"`
	Label   string `json:"label"` // such as "table sales"
	sink.Erasure
	// Feeders has the stream, and those that it copies. Edges may export to any of them.
	Feeders []string `json:"feeders,omitempty"`
	// Others names the sinks, streams and servers that get the stream's messages too, or may have the same data unnoticed.
	Others []string `json:"other_copies,omitempty"`
}

// Service runs the command.
type Service struct {
	// Sinks asks all nodes of all clusters.
	Sinks func(context.Context, sink.EraseRequest) Answer
}

// Commands lists the package's admin commands.
func (s *Service) Commands() commands.Table {
	return commands.Table{Command: {Role: admin.Admin, Run: commands.Typed(s.erase)}}
}

var errNoTable = errors.New("no sink records the changes of its table, so nothing is erased: an erasure needs a sink into PostgreSQL " +
	"without `remember: false`; reload the hub with one, and then repeat your SQL")

func (s *Service) erase(ctx context.Context, req sink.EraseRequest) (Answer, error) {
	if !sink.IsText([]byte(req.Reason)) || req.Reason == "" || len(req.Reason) > completeness.MaxReason {
		return Answer{}, commands.Usage("give the reason that your SQL has set as petiole.reason, of up to %d bytes in UTF-8", completeness.MaxReason)
	}
	if err := CheckText(req.Text); req.Text != "" && err != nil {
		return Answer{}, commands.Usage("%v", err)
	}
	if req.Text != "" && req.Action != sink.Forget && sink.NewText(req.Text).In([]byte(req.Reason)) {
		return Answer{}, commands.Usage("the reason has the text, and the hub's history would keep it: " +
			"choose another, and put that into the column reason of petiole_changes if your SQL has run")
	}
	if req.Action != sink.Look && req.Action != sink.Mark && req.Action != sink.Forget {
		return Answer{}, commands.Usage("this hub does not know the action %.20q: upgrade it", req.Action)
	}
	req.By = admin.CallerOf(ctx)
	a := s.Sinks(ctx, req)
	if len(a.Tables)+len(a.Silent) == 0 {
		return a, node.Exit(node.ExitConfig, errNoTable)
	}
	return a, nil
}

// minText is the least length of a text in bytes. A shorter one is rather the end of a reason that lacks its quotes.
const minText = 3

// CheckText returns why a text cannot name a customer. The error does not quote it.
func CheckText(text string) error {
	fits := len(strings.TrimSpace(text)) >= minText && len(text) <= completeness.MaxReason
	if !fits || !sink.IsText([]byte(text)) {
		return fmt.Errorf("the text must have %d to %d bytes in UTF-8; a reason with blanks needs quotes", minText, completeness.MaxReason)
	}
	if sink.DependsOnLayout(text) {
		return errors.New("the text must be one value or one field, without braces or an exponent, because the table sorts and rewrites JSON")
	}
	return nil
}
