package cli

import (
	"errors"
	"fmt"
	"io"

	"petiole/internal/app"
	"petiole/internal/ops/admin"
)

// checkStatus prints the problems in a status. The returned error carries the exit code.
func checkStatus(out io.Writer, st *admin.Status, asJSON bool) error {
	list := st.Troubles()
	code := app.ExitOK
	for _, t := range list {
		if t.Severe {
			code = app.ExitNotWell
		} else if code == app.ExitOK {
			code = app.ExitFailure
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
			fmt.Fprintln(out, t.Text)
		}
	}
	if code == app.ExitOK {
		return nil
	}
	return app.Exit(code, errors.New("")) // the problems have already been printed
}
