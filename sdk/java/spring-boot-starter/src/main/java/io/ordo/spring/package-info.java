/**
 * Spring Boot support: {@link io.ordo.spring.OrdoWorker} and {@link io.ordo.spring.OrdoConsumer}
 * methods, beans for the client, and a health indicator.
 */
package io.ordo.spring;
