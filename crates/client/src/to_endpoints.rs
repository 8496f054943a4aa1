/// A type that can be used as a cluster's endpoints: `"host:port"`, a comma-separated string of
/// them, or a list.
pub trait ToEndpoints {
    /// Returns the individual endpoints.
    fn to_endpoints(&self) -> Vec<String>;
}

impl<T: ToEndpoints + ?Sized> ToEndpoints for &T {
    fn to_endpoints(&self) -> Vec<String> {
        (**self).to_endpoints()
    }
}

impl ToEndpoints for str {
    fn to_endpoints(&self) -> Vec<String> {
        let names = self.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.map(str::to_owned).collect()
    }
}

impl ToEndpoints for String {
    fn to_endpoints(&self) -> Vec<String> {
        self.as_str().to_endpoints()
    }
}

impl<T: AsRef<str>> ToEndpoints for [T] {
    fn to_endpoints(&self) -> Vec<String> {
        self.iter().map(|name| name.as_ref().to_owned()).collect()
    }
}

impl<T: AsRef<str>, const N: usize> ToEndpoints for [T; N] {
    fn to_endpoints(&self) -> Vec<String> {
        self.as_slice().to_endpoints()
    }
}

impl<T: AsRef<str>> ToEndpoints for Vec<T> {
    fn to_endpoints(&self) -> Vec<String> {
        self.as_slice().to_endpoints()
    }
}
