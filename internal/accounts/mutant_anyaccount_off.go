//go:build !mutant_anyaccount

package accounts

// anyAccount is true in the mutant that ignores the list of accounts of an export.
const anyAccount = false
