package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"petiole/internal/base/health"
	"petiole/node"
	"petiole/node/ops/admin"
)

// checkStatus prints the problems in a status. The returned error carries the exit code.
func checkStatus(out io.Writer, st *admin.Status, asJSON bool) error {
	list := st.Troubles()
	code := node.ExitOK
	for _, t := range list {
		if t.Severe {
			code = node.ExitNotWell
		} else if code == node.ExitOK {
			code = node.ExitFailure
		}
	}
	switch {
	case asJSON:
		if err := WriteJSON(out, list); err != nil {
			return err
		}
	case len(list) == 0:
		fmt.Fprintf(out, "%s is well\n", st.Program)
	}
	if !asJSON {
		for _, t := range list {
			fmt.Fprintln(out, ConditionText(health.Condition{Code: t.Code, Text: t.Text}))
		}
	}
	if code == node.ExitOK {
		return nil
	}
	return node.Exit(code, errors.New("")) // the problems have already been printed
}

// writeConditions prints the problems and the notes of a status.
func writeConditions(out io.Writer, st *admin.Status) {
	all := st.Conditions
	section := func(title string, fails bool) {
		for i, c := range all.Filter(func(c health.Condition) bool { return c.Fails() == fails && !c.Shared }) {
			if i == 0 {
				fmt.Fprintln(out, "\n"+title)
			}
			fmt.Fprintln(out, ConditionText(c))
		}
	}
	section("PROBLEMS", true)
	events := st.Conditions.Events("").Failing()
	if i := slices.IndexFunc(events, func(c health.Condition) bool { return c.Edge == "" }); i >= 0 {
		fmt.Fprintf(out, "Once you have dealt with an event, end its alarm, as in `%s ack %s`.\n", st.Program, events[i].Code)
	}
	if i := slices.IndexFunc(events, func(c health.Condition) bool { return c.Edge != "" }); i >= 0 {
		fmt.Fprintf(out, "Once you have dealt with an edge's event, end its alarm, as in `hub edges ack NAME %s`.\n", events[i].Code)
	}
	section("NOTES", false)
}

// ConditionText describes a condition in one line, with its code.
func ConditionText(c health.Condition) string {
	if c.Acknowledged {
		return fmt.Sprintf("%s [%s, acknowledged]", c.Message(), c.Code)
	}
	return fmt.Sprintf("%s [%s]", c.Message(), c.Code)
}
