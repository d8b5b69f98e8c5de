package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/config"
	"petiole/internal/invite"
)

// inviteCommand returns `hub invite`.
func inviteCommand(f *cli.Flags) *cobra.Command {
	i := &invitation{}
	var list string
	c := &cobra.Command{
		Use:   "invite NAME",
		Short: "Invite an edge: print the command by which it joins this hub",
		Long: `Invite an edge: print the command by which it joins this hub.

  hub invite store-42 --export 'pos.>=SALES'          what is published to pos.> there arrives in SALES
  hub invite store-42 --export 'pos.>,stock.*=SALES'  likewise, for several subjects
  hub invite store-42 --streams SALES,STORE_42_*      it may fill these, and its configuration says with what
  hub invite store --count 400 --export 'pos.>=SALES' --prefix 'store-{n}' > tokens
  hub invite --names shops.csv --export 'pos.>=SALES' --prefix '{name}' > tokens

The command that is printed works once, for a day, and says to the edge where the
hub is and how to know it. Keep it as secret as a password until then.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("names") {
				return oneName(cmd, args)
			}
			if len(args) > 0 || cmd.Flags().Changed("count") {
				return usage("--names takes the place of NAME and --count: leave these out")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				i.Name = args[0]
			} else if i.Names, err = readNames(cmd, list); err != nil {
				return err
			}
			if cmd.Flags().Changed("count") && i.Count < 1 {
				return usage("--count %d: accepted: 1 to %d", i.Count, maxInvited)
			}
			return i.send(cmd, f)
		},
	}
	i.flags(c)
	c.Flags().IntVar(&i.Count, "count", 0, "invite so many edges, `n`amed NAME-1, NAME-2 and so on, skipping names in use; {n} in streams and exports is the number")
	c.Flags().StringVar(&list, "names", "", "invite the edges of a `file`: one name a line, or a CSV file's column \"name\" or its first; {name} in streams and exports is the name")
	return c
}

// replaceCommand returns `hub edges replace`.
func replaceCommand(f *cli.Flags) *cobra.Command {
	i := &invitation{Replace: true}
	c := &cobra.Command{
		Use:   "replace NAME",
		Short: "Invite new hardware that takes the name and the rights of an edge",
		Long: `Invite new hardware that takes the name and the rights of an edge: print the
command by which it joins. The edge that has the name now stays until then. What it
has sent remains, and the new one's messages are stored beside it.

With --streams, --export or --account the rights change. The same hardware may use
the invitation, too.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			i.Name = args[0]
			return i.send(cmd, f)
		},
	}
	i.flags(c)
	return c
}

// revokeCommand returns `hub edges revoke`.
func revokeCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke NAME",
		Short: "Shut out an edge that was invited",
		Long: `Shut out an edge that was invited, or withdraw its invitation if it has not come
yet. Its link ends at once. The edge goes on serving its clients and keeps its
messages; "hub invite NAME" lets it in again.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			var done struct{}
			return f.Do(cmd, doRevoke, args[0], &done)
		},
	}
}

func oneName(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return usage("%s needs one name of an edge, not %d", cmd.CommandPath(), len(args))
	}
	return nil
}

// flags defines the flags that `hub invite` and `hub edges replace` share.
func (i *invitation) flags(c *cobra.Command) {
	fl := c.Flags()
	fl.SortFlags = false
	fl.StringSliceVar(&i.Streams, "streams", nil, "`streams` of the hub that the edge may fill; * matches any characters")
	fl.Var((*exportFlag)(&i.Exports), "export", "`what=stream`: subjects, or a stream, of the edge, and the hub's stream that gets them; may be repeated")
	fl.StringVar(&i.prefix, "prefix", "", "`text` that the hub puts before the subjects of what is exported, such as store-42")
	fl.BoolVar(&i.origin, "origin", false, "have the hub add headers that say where messages came from")
	fl.StringVar(&i.keep, "keep", "", "`time` for which the edge keeps delivered messages, such as 7d; a hub restored from a backup fetches them again")
	fl.StringVar(&i.onFull, "on-full", "", "`policy` of a full edge: reject refuses new messages, drop_oldest removes unsent ones")
	fl.BoolVar(&i.outbox, "outbox", false, "have the edge remove delivered messages from an exported work queue that has no consumer")
	fl.StringVar(&i.Account, "account", "", "`account` of the hub whose streams these are")
	i.Valid = 24 * time.Hour
	fl.Var((*days)(&i.Valid), "expires", "`time` for which the invitation is open, such as 2h or 30d")
	fl.StringSliceVar(&i.URLs, "url", nil, "`address` at which edges reach the hub, host or host:port; may be repeated (default: those of this machine)")
	fl.Bool("json", false, "print JSON")
}

// send sends the request to the running hub and prints the issued invitations.
func (i *invitation) send(cmd *cobra.Command, f *cli.Flags) error {
	if len(i.Exports) == 0 && (i.prefix != "" || i.origin) {
		return usage("--prefix and --origin are about what is exported: name that with --export")
	}
	if len(i.Exports) == 0 && (i.keep != "" || i.onFull != "" || i.outbox) {
		return usage("--keep, --on-full and --outbox apply to exports: name those with --export")
	}
	for k := range i.Exports {
		x := &i.Exports[k]
		x.Prefix, x.Origin, x.Keep, x.OnFull, x.Outbox = i.prefix, i.origin, i.keep, i.onFull, i.outbox
	}
	var got issued
	if err := f.Do(cmd, doInvite, i, &got); err != nil {
		return err
	}
	if asJSON, _ := cmd.Flags().GetBool("json"); asJSON {
		return cli.WriteJSON(cmd.OutOrStdout(), got)
	}
	if got.Guess {
		fmt.Fprintf(cmd.ErrOrStderr(), "hub: edges will look for this hub at %s; if they reach it elsewhere, say where with --url\n", strings.Join(got.URLs, ", "))
	}
	return got.write(cmd.OutOrStdout(), i.Count > 0 || len(i.Names) > 0)
}

// write prints the join command for each edge. If named is true, it appends the edge's name as a
// shell comment.
func (g *issued) write(out io.Writer, named bool) error {
	for _, t := range g.Tokens {
		line := app.CommandName(config.Edge) + " join " + t.Token
		if named {
			line += "  # " + t.Name
		}
		if _, err := fmt.Fprintln(out, line); err != nil {
			return err
		}
	}
	return nil
}

// Command implements [app.Commander].
func (e edges) Command(ctx context.Context, name string, request []byte) (any, error) {
	switch name {
	case doEdges:
		r, _ := e.node.Fleet()
		return r, nil
	case doInvite:
		i := &invitation{}
		if err := decodeRequest(request, i); err != nil {
			return nil, err
		}
		return e.invite(ctx, i)
	case doRevoke:
		var edge string
		if err := decodeRequest(request, &edge); err != nil {
			return nil, err
		}
		return struct{}{}, e.revoke(edge)
	case doForget:
		var edge string
		if err := decodeRequest(request, &edge); err != nil {
			return nil, err
		}
		return struct{}{}, e.forget(edge)
	}
	return nil, app.UnknownCommand(name)
}

// exportFlag collects the values of --export.
type exportFlag []invite.Export

func (x *exportFlag) String() string { return "" }
func (x *exportFlag) Type() string   { return "export" }

func (x *exportFlag) Set(text string) error {
	one, err := invite.ParseExport(text)
	if err == nil {
		*x = append(*x, one)
	}
	return err
}

// days is a duration flag that also accepts days, such as "7d".
type days time.Duration

func (d *days) Type() string { return "duration" }

func (d *days) String() string { return time.Duration(*d).String() }

func (d *days) Set(text string) error {
	if n, ok := strings.CutSuffix(text, "d"); ok {
		if n, err := strconv.ParseUint(n, 10, 16); err == nil {
			*d = days(time.Duration(n) * 24 * time.Hour)
			return nil
		}
	}
	v, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("accepted: a duration such as 90m, 24h or 7d")
	}
	*d = days(v)
	return nil
}
