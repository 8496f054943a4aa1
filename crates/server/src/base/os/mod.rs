//! Operating system facilities. Code that differs between platforms belongs here.

pub mod file_owner;
pub mod freed_memory;
pub mod huge_pages;
pub mod memory;
pub mod open_files;
pub mod priority;
pub mod process_stats;
pub mod random;
pub mod service_manager;
pub mod tcp;
