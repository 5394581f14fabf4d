// Package remedies tests the manual's advice on real servers. Each row of its table stages a fault twice: without the
// remedy the harm must show, and with it not.
//
// The rows take minutes, and run only with -stage, as make remedies does. Without that flag, the package checks that the
// table and the manual agree.
package remedies
