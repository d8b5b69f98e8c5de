package main

import (
	"encoding/csv"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/config"
)

// derivedPassword is a row of `hub fleet secret`.
type derivedPassword struct {
	Name     string `json:"name"`
	User     string `json:"user"`
	Password string `json:"password"`
}

func fleetSecretCommand() *cobra.Command {
	var (
		users     []string
		namesFile string
	)
	c := &cobra.Command{
		Use:   "secret FILE --user USER [SHOP...]",
		Short: "Print the passwords that a secret gives users in shops",
		Long: `Print the passwords that the secret in FILE gives users in shops, as CSV. That needs no hub.
A shop is an edge's name, or the "shop" of its group's "clients".

  openssl rand -hex 32 > secrets/jan                  make a secret
  hub fleet secret secrets/jan --user till leeds      print one shop's password`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(users) == 0 || len(args) == 1 && namesFile == "" {
				return usage("%s needs a secret's file, --user, and shops or --names", cmd.CommandPath())
			}
			shops := args[1:]
			if namesFile != "" {
				names, err := readNames(cmd, namesFile)
				if err != nil {
					return err
				}
				for _, n := range names {
					shops = append(shops, n.Name)
				}
			}
			rows, err := derivePasswords(args[0], shops, users)
			if err != nil {
				return app.Exit(app.ExitConfig, err)
			}
			if wantsJSON(cmd) {
				return cli.WriteJSON(cmd.OutOrStdout(), rows)
			}
			return writePasswords(cmd.OutOrStdout(), rows)
		},
	}
	c.Flags().StringSliceVar(&users, "user", nil, "the `users`, with commas between them")
	c.Flags().StringVar(&namesFile, "names", "", "read the shops from this `file`, as \"hub invite\" does")
	return c
}

func derivePasswords(path string, shops, users []string) (rows []derivedPassword, _ error) {
	secret, err := config.ReadSecret(path)
	if err != nil {
		return nil, err
	}
	if secret.IsHash() {
		return nil, fmt.Errorf("%s has a password hash, so nothing is derived: the password is the one from which it was made", path)
	}
	for _, shop := range shops {
		for _, user := range users {
			rows = append(rows, derivedPassword{shop, user, secret.Password(shop, user)})
		}
	}
	return rows, nil
}

func writePasswords(out io.Writer, rows []derivedPassword) error {
	w := csv.NewWriter(out)
	_ = w.Write([]string{"name", "user", "password"}) // w keeps the error
	for _, r := range rows {
		_ = w.Write([]string{cell(&r.Name), cell(&r.User), r.Password})
	}
	w.Flush()
	return w.Error()
}
