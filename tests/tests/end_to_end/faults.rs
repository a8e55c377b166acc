//! Processes, disks and networks that fail.

mod client_links;
mod corruption;
mod divergence;
mod failing_disk;
mod frozen_worker;
mod full_disk;
mod kill;
mod network;
mod older_copy;
mod partial;
mod pause;
mod power_loss;
mod refused_start;
