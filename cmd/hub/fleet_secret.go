package main

import (
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/config"
	"petiole/internal/config/input"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

// derivedPassword is a row of `hub fleet secret`.
type derivedPassword struct {
	Name     string `json:"name"`
	User     string `json:"user"`
	Password string `json:"password"`
}

func fleetSecretCommand(f *cli.Flags) *cobra.Command {
	var (
		users     []string
		namesFile string
		force     bool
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
			if err := checkTypedNames(shops, users, force); err != nil {
				return node.Exit(node.ExitUsage, err)
			}
			if namesFile != "" {
				names, err := readNames(cmd, namesFile)
				if err != nil {
					return err
				}
				for _, n := range names {
					if err := checkTypedNames([]string{n.Name}, nil, force); err != nil {
						return node.Exit(node.ExitData, fmt.Errorf("--names, line %d: %w", n.Line, err))
					}
					shops = append(shops, n.Name)
				}
			}
			secret, err := readKey(cmd, args[0], func(s *logins.Secret) bool { return force || hubHas(cmd, f, s) })
			if err != nil {
				return node.Exit(node.ExitConfig, err)
			}
			rows, err := derivePasswords(secret, shops, users)
			if err != nil {
				return node.Exit(node.ExitConfig, err)
			}
			if wantsJSON(cmd) {
				return cli.WriteJSON(cmd.OutOrStdout(), rows)
			}
			return writePasswords(cmd.OutOrStdout(), rows)
		},
	}
	c.Flags().StringSliceVar(&users, "user", nil, "the `users`, with commas between them")
	c.Flags().StringVar(&namesFile, "names", "", "read the shops from this `file`, as \"hub invite\" does")
	c.Flags().BoolVar(&force, "force", false, "take a weak secret, or a name with a character that does not show")
	return c
}

// checkTypedNames refuses the names that no edge or user can have. Without force, it also refuses those that differ from
// what they look like, because their passwords would fit nobody.
func checkTypedNames(shops, users []string, force bool) error {
	const orForce = "or add --force if that is the name"
	for _, name := range slices.Concat(shops, users) {
		if what, remedy := input.Unseen(name); what != "" && !force {
			return fmt.Errorf("the name %q %s; %s, %s", name, what, remedy, orForce)
		}
	}
	for _, shop := range shops {
		if err := registry.CheckName(shop); err != nil {
			return err
		}
	}
	for _, user := range users {
		if err := logins.CheckUserName(user); err != nil {
			return fmt.Errorf("--user: %w", err)
		}
		if strings.TrimSpace(user) != user && !force {
			return fmt.Errorf("the blank is part of the user's name %q; write no blanks around the commas, %s", user, orForce)
		}
	}
	return nil
}

func warnOfSecret(cmd *cobra.Command, what, remedy string) {
	cli.WriteLines(cmd.ErrOrStderr(), cmd.Root().Name()+": warning: ", []string{what + "; " + remedy})
}

// readKey reads a secret from which passwords can be derived. It must not be weak, unless it is excused.
func readKey(cmd *cobra.Command, path string, excused func(*logins.Secret) bool) (*logins.Secret, error) {
	secret, err := config.ReadSecret(path)
	if err != nil {
		return nil, err
	}
	if secret.IsHash() {
		return nil, fmt.Errorf("%s has a password hash, so nothing is derived: the password is the one from which it was made", path)
	}
	if secret.IsWeak() && !excused(secret) {
		return nil, fmt.Errorf("%s %s: %s, or add --force if devices have its passwords already", path, logins.Weakness, logins.MakeSecret)
	}
	if what, remedy := secret.Doubt(); what != "" {
		warnOfSecret(cmd, path+" "+what, remedy)
	}
	return secret, nil
}

// hubHas reports whether a hub answers that it has stored the secret.
func hubHas(cmd *cobra.Command, f *cli.Flags, secret *logins.Secret) (has bool) {
	ask := &cobra.Command{} // without --user, which would pass for the server's flag of that name
	ask.Flags().AddFlagSet(cmd.InheritedFlags())
	ask.SetContext(cmd.Context())
	return f.Do(ask, planning.HasSecretCommand, secret.Text(), &has) == nil && has
}

func derivePasswords(secret *logins.Secret, shops, users []string) (rows []derivedPassword, _ error) {
	for _, shop := range shops {
		for _, typed := range users {
			user, err := plan.Expand(typed, shop)
			if err != nil {
				return nil, fmt.Errorf("--user: %w", err)
			}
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
