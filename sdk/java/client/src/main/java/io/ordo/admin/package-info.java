/** The arguments and results of {@link io.ordo.Admin}. */
package io.ordo.admin;
