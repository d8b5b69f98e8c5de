//go:build !mutant_anyaccount

package accounts

// anyAccount is true only in a deliberately broken build for mutation testing, which ignores an
// export's list of permitted accounts.
const anyAccount = false
