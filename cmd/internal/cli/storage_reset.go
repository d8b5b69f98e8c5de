package cli

import (
	"errors"

	"github.com/spf13/cobra"

	"petiole/node"
	"petiole/node/ops/storagetool"
	"petiole/storage"
)

func storageReset(f *Flags) *cobra.Command {
	var o storagetool.ResetOptions
	c := &cobra.Command{
		Use:   "reset",
		Short: "Make a copied disk, a spare computer or an image a new edge",
		Long: `Make a copied disk, a spare computer or an image a new edge. The device key, the joined
hub, all streams and the states of exports move into the store's directory "parked". The
edge then needs a new invitation.

Installed releases stay, and so does link.conf: what it denies and allows holds for the
next hub too. If the command is interrupted, the edge does not start until you repeat it.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := f.storeDir(cmd)
			if err != nil {
				return err
			}
			done, err := storagetool.Reset(dir, o)
			if errors.Is(err, storage.ErrLocked) || errors.Is(err, storagetool.ErrNoStore) {
				return f.openError(dir, err)
			}
			if err != nil {
				return storageError(err)
			}
			p := &printer{out: cmd.OutOrStdout()}
			if !done.Changed {
				p.line("%s has neither a device key nor a hub, so it needs no reset", dir)
				return p.err
			}
			p.line("%s is reset; `%s join` makes it a new edge", dir, node.CommandName(f.kind()))
			if done.Aside != "" {
				p.line("the former key and messages are in %s; remove that before the disk goes to another shop", done.Aside)
			}
			return p.err
		},
	}
	c.Flags().BoolVar(&o.Force, "force", false, "reset although messages wait for the hub")
	c.Flags().BoolVar(&o.Delete, "delete", false, `delete the files instead, with all that is in "parked"; for images`)
	return c
}
